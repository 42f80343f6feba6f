# Prometheus for a fleet on one machine, as docs/how-to/production.md sets it up:
#
#     prometheus --config.file=configs/prometheus.yml
#
# If you copy this file, copy the folder prometheus with it. The alerts and the dashboards expect these job names.
global:
  # Some rules have a window of one minute, which needs several samples.
  scrape_interval: 15s
  evaluation_interval: 15s
  # Each alert links to its section in the docs. Set the address of your copy of the folder docs here.
  # Or start Prometheus with --web.user-assets=docs, and it serves them itself.
  # external_labels: {gaia_docs: "https://git.example.org/gaia-fleet/blob/main/docs"}

rule_files:
  - prometheus/alerts.yml
  - prometheus/autoscaling.yml

# Alertmanager sends the notifications. docs/how-to/monitoring.md has a route that pages only for critical alerts.
alerting:
  alertmanagers:
    - static_configs:
        - targets: ["127.0.0.1:9093"]

scrape_configs:
  # The admin.listen of each process. List every dispatcher, because any of them can lead.
  - job_name: gaia
    # To scrape other machines, give their processes admin.listen as HOST:PORT and an admin.token_file. Then send that token:
    # authorization: {credentials_file: /etc/prometheus/gaia-admin-token}
    static_configs:
      - targets:
          - "127.0.0.1:9464"  # gaia-dispatcher
          - "127.0.0.1:9465"  # gaia-web
          - "127.0.0.1:9471"  # gaia-worker@1; gaia-worker@2 has 9472

  # If you run gaia gateway, add its gateway.stats_listen here, such as "127.0.0.1:8404". Add its admin.listen to the job gaia.
  - job_name: haproxy
    static_configs:
      - targets: []

  # Each node of the broker, after `rabbitmq-plugins enable rabbitmq_prometheus`.
  - job_name: rabbitmq
    metrics_path: /metrics/detailed
    params:
      family: [queue_coarse_metrics, queue_consumer_count]
      # The virtual host of amqp.url. With a wrong name, the alerts do not see the queues.
      vhost: [gaia]
    static_configs:
      - targets: ["127.0.0.1:15692"]

  - job_name: prometheus
    static_configs:
      - targets: ["127.0.0.1:9090"]
