# Scrapes all processes of the fleet, which are found by service name, HAProxy and the broker.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
  # The runbook links of alerts begin with this. Prometheus itself serves the runbook there (services.yaml).
  external_labels: {gaia_docs: "http://localhost:9090/user"}

rule_files: [/etc/prometheus/alerts.yml]

scrape_configs:
  - job_name: gaia
    authorization: {credentials_file: /run/secrets/admin-token}
    dns_sd_configs:
      - names: [dispatcher, web, gateway, worker, browser]
        type: A
        port: 9464
        refresh_interval: 15s
  - job_name: haproxy
    dns_sd_configs:
      - names: [gateway]
        type: A
        port: 8404
        refresh_interval: 15s
  - job_name: rabbitmq
    metrics_path: /metrics/detailed
    params: {family: [queue_coarse_metrics, queue_consumer_count]}
    dns_sd_configs:
      - names: [rabbitmq]
        type: A
        port: 15692
        refresh_interval: 15s
