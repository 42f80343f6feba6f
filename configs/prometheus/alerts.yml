# Alerts for operators. docs/how-to/monitoring.md has a section for each, with what to do; runbook_url points to it.
# For these links, set the external label gaia_docs to the address of your copy of the folder docs.
# Check the rules with `promtool check rules`, and test them with alerts-test.yml.
#
# The metrics of queues are from RabbitMQ's Prometheus plugin, scraped from /metrics/detailed (docker/prometheus).
groups:
  - name: gaia-jobs
    rules:
      - alert: GaiaJobErrors
        expr: |
          sum by (subsystem) (rate(gaia_jobs_total{outcome=~"discarded|indeterminate",subsystem!~"browser|process|session"}[5m]))
          / sum by (subsystem) (rate(gaia_jobs_total{outcome=~"succeeded|discarded|indeterminate",subsystem!~"browser|process|session"}[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 1 % of the {{ $labels.subsystem }} jobs are discarded"
          description: "{{ $value | humanizePercentage }} of the jobs in the last five minutes were discarded or are indeterminate."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajoberrors'
      - alert: GaiaJobErrorsOfPrograms
        expr: |
          sum by (subsystem) (rate(gaia_jobs_total{outcome=~"discarded|indeterminate",subsystem=~"browser|process|session"}[5m]))
          / sum by (subsystem) (rate(gaia_jobs_total{outcome=~"succeeded|discarded|indeterminate",subsystem=~"browser|process|session"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of the {{ $labels.subsystem }} jobs are discarded"
          description: "{{ $value | humanizePercentage }} of the jobs in the last five minutes were discarded or are indeterminate."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajoberrorsofprograms'
      - alert: GaiaJobIndeterminate
        expr: 'sum by (subsystem) (increase(gaia_jobs_total{outcome="indeterminate"}[10m])) > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.subsystem }} job may or may not have taken effect: an operator must decide"
          description: "Find it with gaia dead list, then decide with gaia job resolve."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajobindeterminate'
      - alert: GaiaJobsBlocked
        expr: 'max(gaia_fleet_blocked_jobs) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs are blocked because an upstream job did not succeed: an operator must decide"
          description: "gaia status names one of them, and gaia job explain says what to do."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajobsblocked'
      - alert: GaiaGroupsBlocked
        expr: 'max by (subsystem) (gaia_backlog_blocked_groups) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Groups of {{ $labels.subsystem }} are blocked by discarded jobs: an operator must decide"
          description: "gaia backlog list names the jobs. Retry or skip them."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiagroupsblocked'
      - alert: GaiaBacklogUnserved
        expr: 'max by (subsystem) (gaia_backlog_unserved_types) > 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Jobs wait in the backlog of {{ $labels.subsystem }}, but no live worker runs their type"
          description: "gaia status names the type. Start a worker that has it."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiabacklogunserved'
      - alert: GaiaBacklogOld
        expr: 'max by (subsystem) (gaia_subsystem_oldest_seconds) > 600'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of {{ $labels.subsystem }} has been ready for more than ten minutes"
          description: "It has waited {{ $value | humanizeDuration }}. Add workers, or check whether they are stuck."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiabacklogold'
      - alert: GaiaRetryStorm
        expr: |
          sum by (subsystem) (rate(gaia_jobs_total{outcome="retried"}[5m]))
          / sum by (subsystem) (rate(gaia_jobs_total[5m])) > 0.3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 30 % of the {{ $labels.subsystem }} attempts fail and are retried"
          description: "A service that they need may be down. gaia dead list and the subsystem's dashboard show the errors."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaretrystorm'
      - alert: GaiaApiSlow
        expr: |
          histogram_quantile(0.95, sum by (type, le) (rate(gaia_job_stage_seconds_bucket{subsystem="api",stage="run"}[5m]))) > 5
          unless histogram_quantile(0.95, sum by (type, le) (rate(gaia_job_stage_seconds_bucket{subsystem="api",stage="run"}[5m])))
          < 2 * histogram_quantile(0.95, sum by (type, le) (rate(gaia_job_stage_seconds_bucket{subsystem="api",stage="run"}[1h] offset 1d)))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.type }} take longer than 5 s, and are slower than usual"
          description: "The 95th percentile is {{ $value | humanizeDuration }}."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaapislow'
      - alert: GaiaFileSlow
        expr: |
          histogram_quantile(0.95, sum by (type, le) (rate(gaia_job_stage_seconds_bucket{subsystem="file",stage="run"}[5m]))) > 2.5
          unless histogram_quantile(0.95, sum by (type, le) (rate(gaia_job_stage_seconds_bucket{subsystem="file",stage="run"}[5m])))
          < 2 * histogram_quantile(0.95, sum by (type, le) (rate(gaia_job_stage_seconds_bucket{subsystem="file",stage="run"}[1h] offset 1d)))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.type }} take longer than 2.5 s, and are slower than usual"
          description: "The 95th percentile is {{ $value | humanizeDuration }}."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiafileslow'
      - alert: GaiaQueueOld
        expr: 'histogram_quantile(0.95, sum by (subsystem, le) (rate(gaia_job_stage_seconds_bucket{stage="queued"}[5m]))) > 30'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.subsystem }} wait in their queue for more than 30 s"
          description: "Add workers, or check whether the existing ones are stuck."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaqueueold'
  - name: gaia-broker
    rules:
      - alert: GaiaNoConsumer
        expr: |
          rabbitmq_detailed_queue_messages_ready{queue=~"gaia\\.(jobs|enqueue|ordered).*"} > 0
          and on (vhost, queue, instance) rabbitmq_detailed_queue_consumers == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Messages wait in {{ $labels.queue }}, but it has no consumer"
          description: "Start a worker, gaia web for a pull subsystem, or a dispatcher for gaia.enqueue and gaia.ordered. If one is running, check its GET /readyz?verbose."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaianoconsumer'
      - alert: GaiaUnroutable
        expr: 'rabbitmq_detailed_queue_messages_ready{queue="gaia.unroutable"} > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Jobs were published, but there is no queue for them"
          description: "gaia dead list shows them. Correct the job type in the producer, or start workers for the subsystem."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaunroutable'
      - alert: GaiaDeadLetters
        expr: 'rabbitmq_detailed_queue_messages_ready{queue="gaia.dead"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Messages were dead-lettered because no worker could run them"
          description: "gaia dead list shows them with the reasons."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadeadletters'
      - alert: GaiaLinkDown
        expr: gaia_broker_link_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has had no connection to the broker for a minute"
          description: "The connection: {{ $labels.part }}, {{ $labels.role }}."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaialinkdown'
      - alert: GaiaLinkFlapping
        expr: increase(gaia_broker_losses_total[15m]) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps losing its connection to the broker"
          description: "Check the broker's log and the network."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaialinkflapping'
      - alert: GaiaPublishingBlocked
        expr: rate(gaia_broker_blocked_seconds_total[5m]) > 0.5
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The broker blocks publishing because of an alarm"
          description: "A node is low on memory or disk space. rabbitmq-diagnostics alarms shows which."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiapublishingblocked'
      - alert: GaiaPublishingRefused
        expr: 'sum by (instance, part) (rate(gaia_broker_published_total{outcome=~"refused|returned|unknown|not-sent"}[5m])) > 0.1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The broker rejects messages from {{ $labels.instance }}"
          description: "The worker keeps the results and publishes them again. Its log has the reason."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiapublishingrefused'
  - name: gaia-fleet
    rules:
      - alert: GaiaNoLeader
        expr: sum(gaia_dispatcher_leads) < 1 or absent(gaia_dispatcher_leads)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No dispatcher leads, so delayed jobs, retries and jobs of dead workers wait"
          description: "Start a dispatcher. If some are running, check their logs."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaianoleader'
      - alert: GaiaLeaderFlapping
        expr: sum(increase(gaia_dispatcher_terms_total[15m])) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The leading dispatcher keeps changing"
          description: "It loses its connection to the database. Check the network and the dispatchers' logs."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaialeaderflapping'
      - alert: GaiaDutyStuck
        expr: gaia_dispatcher_duty_age_seconds > 150
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The leader's task {{ $labels.duty }} has not succeeded for minutes"
          description: "The dispatcher's log has the error."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadutystuck'
      - alert: GaiaOverdue
        expr: gaia_fleet_overdue_seconds > 30
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Jobs that are due are not published"
          description: "For {{ $value | humanizeDuration }}. The broker rejects them, or the dispatcher is too slow."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaoverdue'
      - alert: GaiaOffersStuck
        expr: gaia_fleet_stuck_offer_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tasks wait, but no live session can take them"
          description: "gaia status says why. Start a session with the capabilities that they need."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaoffersstuck'
      - alert: GaiaScheduleLate
        expr: gaia_fleet_schedule_late_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A schedule is late"
          description: "gaia cron list shows which one."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaschedulelate'
      # A gauge, because a new dispatcher skips ticks before its counter is first scraped.
      - alert: GaiaScheduleSkipping
        expr: gaia_fleet_schedules_skipping > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A schedule skips ticks or is held up"
          description: "gaia status shows which one."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiascheduleskipping'
      - alert: GaiaRescueStorm
        expr: 'sum(increase(gaia_dispatcher_jobs_total{what="workers-ended"}[10m])) > 3'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Several workers have died"
          description: "A job may crash them. Check rescued jobs with gaia job explain, and the kernel's log."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiarescuestorm'
      - alert: GaiaLeaseLost
        expr: increase(gaia_worker_lease_losses_total[10m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lost its lease and cancelled its jobs"
          description: "The database did not answer for longer than worker.lease_ms, or the machine was suspended."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaialeaselost'
      - alert: GaiaClaimsStalled
        expr: gaia_worker_claims_stalled_seconds > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has received jobs but does not claim them"
          description: "Its GET /health/claims says why. Restart it if the database and the broker are healthy."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaclaimsstalled'
      - alert: GaiaSlotsExhausted
        expr: |
          gaia_worker_busy >= gaia_worker_slots and gaia_worker_slots > 0
          and gaia_worker_waiting > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "All slots for {{ $labels.subsystem }} of {{ $labels.instance }} have been busy for 15 minutes"
          description: "Add workers, or more slots (worker.slots)."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaslotsexhausted'
      - alert: GaiaTargetDown
        expr: 'up{job=~"gaia|haproxy"} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: "It is down, or Prometheus has a different token than admin.token."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiatargetdown'
      - alert: GaiaMemoryHigh
        expr: 'process_resident_memory_bytes{job="gaia"} > 1e9'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 1 GB"
          description: "{{ $value | humanize1024 }}B. A worker with a few hundred slots needs less than 100 MB."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiamemoryhigh'
      - alert: GaiaDescriptorsHigh
        expr: 'process_open_fds{job="gaia"} / process_max_fds > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has used most of its file descriptors"
          description: "Raise its limit (LimitNOFILE), or lower its slots."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadescriptorshigh'
      - alert: GaiaSeriesRefused
        expr: increase(gaia_metrics_refused_total[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has too many metrics and drops some"
          description: "A label has too many values. Check the metrics that you added last."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaseriesrefused'
  - name: gaia-web
    rules:
      - alert: GaiaWebErrors
        expr: |
          sum by (instance) (rate(gaia_web_requests_total{route!="/healthz",status=~"5.."}[5m]))
          / sum by (instance) (rate(gaia_web_requests_total{route!="/healthz"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} answers more than 5 % of its requests with 5xx"
          description: "{{ $value | humanizePercentage }} in the last five minutes."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaweberrors'
      - alert: GaiaWebSlow
        expr: 'histogram_quantile(0.95, sum by (method, route, le) (rate(gaia_web_request_seconds_bucket[5m]))) > 2.5'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.method }} {{ $labels.route }} takes longer than 2.5 s"
          description: "The 95th percentile is {{ $value | humanizeDuration }}. Requests that ask to wait do not count."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiawebslow'
      - alert: GaiaWebFull
        expr: 'gaia_web_utilisation > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to its bound for {{ $labels.bound }}"
          description: "It will soon refuse requests. Start another gaia web, or raise the bound."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiawebfull'
      - alert: GaiaGatewayErrors
        expr: |
          sum by (instance) (rate(haproxy_frontend_http_responses_total{proxy="gateway",code="5xx"}[5m]))
          / sum by (instance) (rate(haproxy_frontend_http_responses_total{proxy="gateway"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The gateway {{ $labels.instance }} answers more than 5 % of its requests with 5xx"
          description: "{{ $value | humanizePercentage }} in the last five minutes."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiagatewayerrors'
      - alert: GaiaGatewayNoInstance
        expr: 'min by (proxy) (haproxy_backend_active_servers{job="haproxy",proxy!~"gaia-(successor|web-sockets|table-.*)"}) == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A gateway has no healthy instance of {{ $labels.proxy }}"
          description: "Requests for this service fail. Start an instance, or check its health path."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiagatewaynoinstance'
      - alert: GaiaGatewayFull
        expr: |
          max by (instance) (haproxy_frontend_current_sessions{proxy="gateway"}
          / haproxy_frontend_limit_sessions) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} has used most of its connections"
          description: "Start another gateway, or raise gateway.connections."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiagatewayfull'
  - name: gaia-database
    rules:
      - alert: GaiaDatabaseWaiting
        expr: gaia_database_waiting > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Calls of {{ $labels.instance }} wait for a connection to the database"
          description: "Raise database.pool_size, or check why statements are slow."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadatabasewaiting'
      - alert: GaiaDatabaseSlow
        expr: histogram_quantile(0.95, sum by (le) (rate(gaia_database_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The database answers slowly"
          description: "The 95th percentile is {{ $value | humanizeDuration }}."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadatabaseslow'
      - alert: GaiaDatabaseUnreachable
        expr: sum by (instance) (increase(gaia_database_failures_total[5m])) > 3
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The database does not answer {{ $labels.instance }}"
          description: "Check that the database is running, and check the network."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadatabaseunreachable'
      - alert: GaiaDatabaseWentBack
        expr: max(gaia_fleet_database_failovers) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The database has failed over or was restored, and may have lost commits"
          description: "gaia status says since when. Jobs from that time can run again, or be missing."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadatabasewentback'
      - alert: GaiaSessionsHigh
        expr: gaia_fleet_database_sessions / gaia_fleet_database_sessions_max > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The database has few connections left"
          description: "Raise max_connections or lower database.pool_size; docs/scaling.md says how many connections a process has."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiasessionshigh'
      - alert: GaiaTransactionOld
        expr: gaia_fleet_database_transaction_seconds > 300
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A transaction has been open for minutes"
          description: "It prevents vacuum from cleaning up, so the ledger grows. Find it in pg_stat_activity."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiatransactionold'
      - alert: GaiaTransactionIDs
        expr: gaia_fleet_database_transaction_ids > 1e9
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The database has used half of its transaction ids"
          description: "Vacuum does not keep up. Check for old transactions, and check autovacuum's log."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiatransactionids'
  - name: gaia-subsystems
    rules:
      - alert: GaiaBreakerOpen
        expr: 'sum by (instance) (gaia_api_breakers{state="open"}) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A host fails so often that HTTP calls to it are paused"
          description: "gaia status shows which one."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiabreakeropen'
      - alert: GaiaApiPoolFull
        expr: gaia_api_pool_utilisation > 0.95
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Nearly all HTTP connections of {{ $labels.instance }} are in use"
          description: "Add workers, or raise api.connections."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaapipoolfull'
      - alert: GaiaBrowserCrashes
        expr: sum by (instance) (increase(gaia_browser_crashes_total[10m])) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Browsers of {{ $labels.instance }} crash or hang"
          description: "The machine may be low on memory. Check browser.instance_bytes."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiabrowsercrashes'
      - alert: GaiaBrowserStarved
        expr: sum by (instance) (gaia_browser_waiting) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Browser jobs of {{ $labels.instance }} wait for a tab"
          description: "Add workers, or raise browser.tabs."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiabrowserstarved'
      - alert: GaiaNameCacheCold
        expr: |
          sum(rate(gaia_network_name_questions_total{source=~"hit|negative_hit|joined"}[15m]))
          / sum(rate(gaia_network_name_questions_total[15m])) < 0.8 and sum(rate(gaia_network_name_questions_total[15m])) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cache answers fewer than 80 % of the name lookups"
          description: "Few names repeat within a minute, or jobs ask for fresh answers."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaianamecachecold'
      - alert: GaiaMemorySearchDegraded
        expr: 'sum(rate(gaia_memory_search_fallbacks_total[5m])) / sum(rate(gaia_memory_searches_total[5m])) > 0.1'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Searches for memories use only the text, because the embedding service fails"
          description: "{{ $value | humanizePercentage }} of the searches in the last five minutes."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiamemorysearchdegraded'
      - alert: GaiaMemoryEmbeddingStuck
        expr: |
          sum(increase(gaia_jobs_total{type="memory.embed.v1",outcome="retried"}[10m])) > 0
          unless sum(increase(gaia_jobs_total{type="memory.embed.v1",outcome="succeeded"}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "New memories are not embedded"
          description: "Every attempt of memory.embed.v1 fails, so searches find new memories only by their text."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiamemoryembeddingstuck'
      - alert: GaiaUsabilityEventsRejected
        expr: 'sum(rate(gaia_usability_events_total{outcome="rejected"}[5m])) / sum(rate(gaia_usability_events_total[5m])) > 0.05'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 5 % of the events of learners are rejected"
          description: "{{ $value | humanizePercentage }} in the last five minutes. An application sends invalid events."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiausabilityeventsrejected'
      - alert: GaiaUsabilityLate
        expr: 'histogram_quantile(0.95, sum by (le) (rate(gaia_job_stage_seconds_bucket{subsystem="usability",stage="queued"}[5m]))) > 10'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Learner events wait more than 10 s in the queue, which delays alerts to teachers"
          description: "The 95th percentile is {{ $value | humanizeDuration }}."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiausabilitylate'
