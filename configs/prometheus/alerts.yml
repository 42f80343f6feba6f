# The alerts of a fleet. Only those with the severity critical should page somebody.
# docs/how-to/monitoring.md has a section for each, with what to do; runbook_url points to it.
# For these links, set the external label gaia_docs to the address of your copy of the folder docs.
# Check the rules with `promtool check rules`, and test them with alerts-test.yml.
#
# An alert on a single event must read a gauge from the ledger, because a counter loses events when its process restarts.
# Only the leader reports these gauges. `last_over_time` keeps an alert alive while the leader changes.
# A ratio or a quantile needs a minimum number of events, so that one event in an idle fleet does not alert. It is computed for each
# type or route, so that a busy one does not hide a rare one.
# The metrics of queues are from RabbitMQ's Prometheus plugin, scraped from /metrics/detailed (configs/prometheus.yml).
groups:
  # Values that the alerts below use more than once, or compare with their past.
  - name: gaia-records
    rules:
      - record: type:gaia_discarded_jobs:max
        expr: 'max by (subsystem, type, window) (last_over_time(gaia_type_discarded_jobs[2m]))'
      - record: type:gaia_discarded_jobs:ratio
        expr: |
          type:gaia_discarded_jobs:max
          / (type:gaia_discarded_jobs:max + max by (subsystem, type, window) (last_over_time(gaia_type_succeeded_jobs[2m])))
      - record: type:gaia_retried_attempts:max
        expr: 'max by (subsystem, type) (last_over_time(gaia_type_retried_attempts[2m]))'
      - record: subsystem:gaia_succeeded_jobs:increase10m
        expr: 'sum by (subsystem) (increase(gaia_jobs_total{outcome="succeeded"}[10m]))'
      # A type has a mean and a 95th percentile only while it has at least 20 runs in ten minutes.
      - record: type:gaia_run_seconds:mean10m
        expr: |
          sum by (subsystem, type) (increase(gaia_job_stage_seconds_sum{stage="run"}[10m]))
          / (sum by (subsystem, type) (increase(gaia_job_stage_seconds_count{stage="run"}[10m])) >= 20)
      - record: type:gaia_run_seconds:p95_10m
        expr: |
          histogram_quantile(0.95, sum by (subsystem, type, le) (
            rate(gaia_job_stage_seconds_bucket{subsystem=~"api|file",stage="run"}[10m])
          )) and type:gaia_run_seconds:mean10m
      # Responses for each route of gaia web, and for each service behind a gateway. HAProxy calls a service a proxy.
      - record: route:gaia_responses:increase5m
        expr: |
          sum by (instance, method, route, status) (increase(gaia_web_requests_total{route!~"/healthz?"}[5m]))
          or sum by (instance, proxy, status) (label_replace(
            increase(haproxy_backend_http_responses_total{job="haproxy",proxy!~"gaia-(successor|table-.*)"}[5m]),
            "status", "$1", "code", "(.*)"
          ))
      - record: route:gaia_responses:increase1h
        expr: |
          sum by (instance, method, route, status) (increase(gaia_web_requests_total{route!~"/healthz?"}[1h]))
          or sum by (instance, proxy, status) (label_replace(
            increase(haproxy_backend_http_responses_total{job="haproxy",proxy!~"gaia-(successor|table-.*)"}[1h]),
            "status", "$1", "code", "(.*)"
          ))
      - record: route:gaia_errors:increase5m
        expr: 'sum without (status) (route:gaia_responses:increase5m{status=~"5.."})'
      - record: route:gaia_errors:increase1h
        expr: 'sum without (status) (route:gaia_responses:increase1h{status=~"5.."})'
  # What waits for a person. These alerts last until somebody has decided.
  - name: gaia-decisions
    rules:
      - alert: GaiaJobIndeterminate
        # The next two alerts cover the other indeterminate jobs.
        expr: >-
          max by (subsystem) (last_over_time(gaia_subsystem_indeterminate_jobs[2m])
            - last_over_time(gaia_subsystem_undo_stuck_jobs[2m]) - last_over_time(gaia_subsystem_deploy_stopped_jobs[2m])) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A job of {{ $labels.subsystem }} may or may not have taken effect"
          description: "Find it with gaia job list --state indeterminate. Check what it did, then resolve or retry it."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajobindeterminate'
      - alert: GaiaUndoStuck
        expr: 'max by (subsystem) (last_over_time(gaia_subsystem_undo_stuck_jobs[2m])) > 0'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A job of {{ $labels.subsystem }} cannot undo its steps"
          description: "gaia status names it. Try the undo again, or undo the step by hand."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaundostuck'
      - alert: GaiaJobSlowToEnd
        expr: 'max by (subsystem) (last_over_time(gaia_subsystem_slow_ending_jobs[2m])) > 0'
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "A job of {{ $labels.subsystem }} has waited for its undos or children for over 15 minutes"
          description: "gaia status names the oldest such job, and gaia job explain says what it waits for."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajobslowtoend'
      - alert: GaiaDeployStoppedJobs
        expr: 'max by (subsystem) (last_over_time(gaia_subsystem_deploy_stopped_jobs[2m])) > 0'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A deploy has stopped jobs of {{ $labels.subsystem }}"
          description: "Their handler skips a recorded step. Declare the change or roll back, and retry them."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadeploystoppedjobs'
      - alert: GaiaJobsBlocked
        expr: 'max(last_over_time(gaia_fleet_blocked_jobs[2m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A run is blocked, because an upstream job did not succeed"
          description: "gaia status names a blocked job, and gaia job explain says what to do."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajobsblocked'
      - alert: GaiaGroupsBlocked
        expr: 'max by (subsystem) (last_over_time(gaia_backlog_blocked_groups[2m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A group of {{ $labels.subsystem }} is blocked, because its first job did not succeed"
          description: "gaia backlog list names the job. Retry, resolve or skip it."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiagroupsblocked'
      - alert: GaiaQuestionOpen
        expr: 'max(last_over_time(gaia_fleet_open_questions[2m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A session has asked a question, and nobody has answered"
          description: "Read it with gaia session questions, and answer it with gaia session answer."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaquestionopen'
      - alert: GaiaScheduleFailed
        expr: 'max by (schedule) (last_over_time(gaia_schedule_failed_runs[2m])) > 0'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The last run of the schedule {{ $labels.schedule }} has failed"
          description: "gaia cron show names the job. Fix the cause, then retry the job or run the schedule again."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaschedulefailed'
      - alert: GaiaScheduleSkipping
        expr: 'max by (schedule) (last_over_time(gaia_schedule_skipping[2m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The schedule {{ $labels.schedule }} skips ticks, is held up, or is invalid"
          description: "gaia cron show says why, and gaia cron run runs it now."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiascheduleskipping'
      - alert: GaiaDeadLetters
        expr: 'max by (queue) (rabbitmq_detailed_queue_messages_ready{queue=~"gaia\\.(dead|unroutable)"}) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Messages wait in {{ $labels.queue }}, because no worker can run them"
          description: "gaia dead list says why. Fix the producer, then retry or drop them."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadeadletters'
      - alert: GaiaResultsRefused
        expr: 'max(last_over_time(gaia_fleet_unpublished_results[2m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The broker refuses results, probably because a subscriber's queue is full"
          description: "gaia status names the queue, and gaia results list counts the results."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaresultsrefused'
      - alert: GaiaOutputsMissing
        expr: 'max(last_over_time(gaia_fleet_missing_outputs[2m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Jobs have succeeded, but their outputs could not be stored"
          description: "gaia status names their types and a job, and gaia job show says why."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaoutputsmissing'
      - alert: GaiaEventsRejected
        expr: 'sum(increase(gaia_usability_events_total{outcome="rejected"}[1h])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Invalid events of learners were not stored"
          description: "gaia status names the latest batch, and gaia job show says why."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaeventsrejected'
      - alert: GaiaQueuePolicyUnsafe
        expr: 'max(last_over_time(gaia_fleet_unsafe_queues[2m])) > 0'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A policy of the broker can delete jobs or dead letters"
          description: "gaia doctor names the queue and the policy."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaqueuepolicyunsafe'
      - alert: GaiaDatabaseWentBack
        expr: 'max(last_over_time(gaia_fleet_database_failovers[2m])) > 0'
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The database has failed over or was restored, and may have lost commits"
          description: "gaia status says since when. Enqueue the jobs from that time again."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadatabasewentback'
  # Jobs fail or do not start. A lack of slots, a slow database and other causes show here.
  - name: gaia-jobs
    rules:
      # The window of a day finds a rare type that mostly fails. A subsystem alerts only if none of its types does.
      - alert: GaiaJobErrors
        expr: |
          max by (subsystem, type) (
            (
              type:gaia_discarded_jobs:ratio{window="1h"} > 0.05
              or type:gaia_discarded_jobs:ratio{window="1h",subsystem!~"browser|process|session"} > 0.01
            ) and type:gaia_discarded_jobs:max >= 5
            or type:gaia_discarded_jobs:ratio{window="24h"} > 0.5 and type:gaia_discarded_jobs:max >= 3
          )
          or on (subsystem) (
            (
              max by (subsystem) (last_over_time(gaia_subsystem_discarded_ratio[2m])) > 0.05
              or max by (subsystem) (last_over_time(gaia_subsystem_discarded_ratio{subsystem!~"browser|process|session"}[2m])) > 0.01
            ) and sum by (subsystem) (type:gaia_discarded_jobs:max{window="1h"}) >= 10
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the recent jobs of {{ or $labels.type $labels.subsystem }} are discarded"
          description: "gaia dead list shows the causes. Fix them, then retry or drop the jobs."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajoberrors'
      - alert: GaiaRetryStorm
        expr: |
          (type:gaia_retried_attempts:max >= 10) / max by (subsystem, type) (last_over_time(gaia_type_attempts[2m])) > 0.3
          or on (subsystem) (
            max by (subsystem) (last_over_time(gaia_subsystem_retried_ratio[2m])) > 0.3
            and sum by (subsystem) (type:gaia_retried_attempts:max) >= 20
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "More than 30 % of the attempts of {{ or $labels.type $labels.subsystem }} fail and are retried"
          description: "gaia job list --state retrying shows the jobs. Repair the service that they need, or pause their type."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaretrystorm'
      # A paused subsystem has no consumers either, but none of its jobs are ready.
      - alert: GaiaNoWorker
        expr: |
          max by (subsystem) (last_over_time(gaia_backlog_unserved_types[2m])) > 0
          or max by (subsystem) (label_replace(
            rabbitmq_detailed_queue_messages_ready{queue=~"gaia\\.jobs\\..*"} > 0 and rabbitmq_detailed_queue_consumers == 0,
            "subsystem", "$1", "queue", "gaia\\.jobs\\.(.*)"
          )) unless max by (subsystem) (last_over_time(gaia_subsystem_ready_jobs[2m])) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Jobs of {{ $labels.subsystem }} wait, but no worker runs them"
          description: "gaia status says what is missing. Start a worker that has their type. Pull workers also need gaia web."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaianoworker'
      - alert: GaiaOffersStuck
        expr: 'max(last_over_time(gaia_fleet_stuck_offer_seconds[2m])) > 300'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tasks wait, but no live session can take them"
          description: "gaia status says why. Start a session with the capabilities that they need."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaoffersstuck'
      # Teachers wait for the jobs of usability.
      - alert: GaiaBacklogOld
        expr: |
          max by (subsystem) (last_over_time(gaia_subsystem_oldest_seconds[2m])) > 600
          or max by (subsystem) (last_over_time(gaia_subsystem_oldest_seconds{subsystem="usability"}[2m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of {{ $labels.subsystem }} has been ready for {{ $value | humanizeDuration }}"
          description: "If all slots are busy, add workers. Otherwise, run gaia doctor."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiabacklogold'
  # A process or a server needs a repair.
  - name: gaia-processes
    rules:
      # Sessions often end without leaving.
      - alert: GaiaWorkersDying
        expr: 'max(last_over_time(gaia_subsystem_lost_workers{subsystem!="session"}[2m])) > 3'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} workers have died in 15 minutes"
          description: "Check their logs and the kernel's log. gaia job explain shows whether a job crashes them."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaworkersdying'
      - alert: GaiaHandlerStuck
        expr: 'max by (subsystem) (last_over_time(gaia_subsystem_stuck_handlers[2m])) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A handler of {{ $labels.subsystem }} does not stop"
          description: "gaia status names its worker. Restart that worker."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiahandlerstuck'
      - alert: GaiaClaimsStalled
        expr: 'gaia_worker_claims_stalled_seconds > 0'
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has received jobs but does not claim them"
          description: "Its GET /health/claims says why. Restart it if the database and the broker are healthy."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaclaimsstalled'
      - alert: GaiaNoLeader
        expr: 'sum(gaia_dispatcher_leads) < 1 or absent(gaia_dispatcher_leads)'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No dispatcher leads, so retries and schedules wait, and most alerts cannot fire"
          description: "Start a dispatcher. If some are running, check their logs."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaianoleader'
      - alert: GaiaLeaderStuck
        expr: |
          max(gaia_dispatcher_duty_age_seconds) > 150
          or max(last_over_time(gaia_fleet_overdue_seconds[2m])) > 30
          or max(last_over_time(gaia_fleet_schedule_late_seconds[2m])) > 60
          or max(rabbitmq_detailed_queue_messages_ready{queue=~"gaia\\.(enqueue|ordered).*"} > 0 and rabbitmq_detailed_queue_consumers == 0)
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The dispatchers are behind with due jobs, schedules, enqueue requests or other duties"
          description: "gaia status says with what. The leader's log and its GET /health/dispatcher have the error."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaialeaderstuck'
      - alert: GaiaTargetDown
        expr: 'up{job=~"gaia|haproxy|rabbitmq"} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: "Start it. If it is running, check that Prometheus sends admin.token."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiatargetdown'
      - alert: GaiaLinkDown
        expr: 'min by (instance) (gaia_broker_link_up) == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no connection to the broker"
          description: "Its GET /health/broker has the error. Check the broker and the network."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaialinkdown'
      - alert: GaiaPublishingBlocked
        expr: 'max(rate(gaia_broker_blocked_seconds_total[2m])) > 0.5'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The broker blocks publishing because of an alarm"
          description: "rabbitmq-diagnostics alarms names the node. Give it more memory or disk space."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiapublishingblocked'
      - alert: GaiaDatabaseUnreachable
        expr: 'sum by (instance) (increase(gaia_database_failures_total[5m])) > 3'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The database does not answer {{ $labels.instance }}"
          description: "Check that the database is running, and check the network."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadatabaseunreachable'
      - alert: GaiaTransactionIDs
        expr: 'max(last_over_time(gaia_fleet_database_transaction_ids[2m])) > 1e9'
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The database has used half of its transaction ids"
          description: "End old transactions, and check autovacuum's log."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiatransactionids'
      # The four cases are a whole gaia web, a whole gateway, one route or service, and a rare one that mostly fails.
      # The rare one must have failed both in the last 15 minutes and before, so that a short outage does not alert for an hour.
      - alert: GaiaWebErrors
        expr: |
          max by (instance) (
            (sum by (instance) (increase(gaia_web_errors_total[5m])) >= 5)
            / sum by (instance) (increase(gaia_web_requests_total{route!~"/healthz?"}[5m])) > 0.05
            or (sum by (instance) (increase(haproxy_frontend_http_responses_total{proxy="gateway",code="5xx"}[5m])) >= 5)
            / sum by (instance) (increase(haproxy_frontend_http_responses_total{proxy="gateway"}[5m])) > 0.05
            or (route:gaia_errors:increase5m >= 5) / sum without (status) (route:gaia_responses:increase5m) > 0.05
            or (route:gaia_errors:increase1h >= 5) / sum without (status) (route:gaia_responses:increase1h) > 0.5
            and max_over_time(route:gaia_errors:increase5m[10m]) > 0
            and max_over_time(route:gaia_errors:increase5m[1h] offset 15m) > 0
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} answers more than 5 % of the requests for a route or a service with 5xx"
          description: "Its Grafana dashboard shows which one fails. Check its log and its GET /health."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaweberrors'
      - alert: GaiaGatewayNoInstance
        expr: 'min by (proxy) (haproxy_backend_active_servers{job="haproxy",proxy!~"gaia-(successor|web-sockets|table-.*)"}) == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A gateway has no healthy instance of {{ $labels.proxy }}"
          description: "Requests for this service fail. Start an instance, or check its health path."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiagatewaynoinstance'
  # The fleet still works, but it is slow or close to a limit. These alerts page nobody.
  - name: gaia-warnings
    rules:
      # The usual time is the median of a day, without the last hour. Without such a past, the fixed limit applies alone.
      # Each latency alert waits for longer than its window, so that one burst of slow events does not fire it.
      - alert: GaiaApiSlow
        expr: |
          type:gaia_run_seconds:p95_10m{subsystem="api"} > 5
          unless type:gaia_run_seconds:p95_10m < 2 * quantile_over_time(0.5, type:gaia_run_seconds:p95_10m[1d] offset 1h)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.type }} take longer than 5 s, and are slower than usual"
          description: "The 95th percentile is {{ $value | humanizeDuration }}. Check the hosts that they call, and gaia limit list."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaapislow'
      - alert: GaiaFileSlow
        expr: |
          type:gaia_run_seconds:p95_10m{subsystem="file"} > 2.5
          unless type:gaia_run_seconds:p95_10m < 2 * quantile_over_time(0.5, type:gaia_run_seconds:p95_10m[1d] offset 1h)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.type }} take longer than 2.5 s, and are slower than usual"
          description: "The 95th percentile is {{ $value | humanizeDuration }}. Check the disk or the store of each root in gaia root list."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiafileslow'
      # This uses the mean, because the buckets for long jobs are wide. A step from 59 s to 61 s would look like five times as long.
      - alert: GaiaJobsSlow
        expr: |
          type:gaia_run_seconds:mean10m{subsystem!~"api|file"} > 1
          and type:gaia_run_seconds:mean10m > 3 * quantile_over_time(0.5, type:gaia_run_seconds:mean10m[1d] offset 1h)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.type }} take more than three times as long as usual"
          description: "The mean is {{ $value | humanizeDuration }}. Check the last deploy, and the services that the handler calls."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiajobsslow'
      - alert: GaiaWebSlow
        expr: |
          histogram_quantile(0.95, sum by (method, route, le) (rate(gaia_web_request_seconds_bucket{route!~"/healthz?"}[5m]))) > 2.5
          and sum by (method, route) (increase(gaia_web_request_seconds_count[5m])) >= 20
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.method }} {{ $labels.route }} takes longer than 2.5 s"
          description: "The 95th percentile is {{ $value | humanizeDuration }}. Check the database and the broker with gaia doctor."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiawebslow'
      - alert: GaiaDatabaseSlow
        expr: |
          histogram_quantile(0.95, sum by (instance, le) (rate(gaia_database_seconds_bucket[5m]))) > 0.25
          and sum by (instance) (increase(gaia_database_seconds_count[5m])) >= 20
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The database answers {{ $labels.instance }} slowly"
          description: "The 95th percentile is {{ $value | humanizeDuration }}. Run gaia doctor, and look for locks in pg_stat_activity."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadatabaseslow'
      # Ready jobs must have waited during the whole window. No job waits if producers send less, and paused jobs are not ready.
      # If all workers are gone, there is no current value to compare. `unless` covers that case too.
      - alert: GaiaThroughputFalling
        expr: |
          avg_over_time(subsystem:gaia_succeeded_jobs:increase10m[1h] offset 10m) >= 50
          and min by (subsystem) (min_over_time(gaia_subsystem_oldest_seconds[10m])) > 30
          unless subsystem:gaia_succeeded_jobs:increase10m
          >= 0.5 * avg_over_time(subsystem:gaia_succeeded_jobs:increase10m[1h] offset 10m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.subsystem }} wait, and fewer than half as many succeed as in the hour before"
          description: "gaia top shows whether workers are missing, or whether jobs are slow or fail."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiathroughputfalling'
      # Each threshold is about three quarters of a limit in docker/services.yaml: 3 GiB for a worker with its browsers, 512 MiB for a
      # worker with its programs, and 256 MiB for a dispatcher or gaia web. The Helm chart gives each pod 512 MiB.
      - alert: GaiaMemoryHigh
        expr: |
          max by (instance) (
            process_resident_memory_bytes + gaia_browser_memory_bytes > 2.4e9
            or process_resident_memory_bytes + gaia_process_memory_bytes > 400e6
            or process_resident_memory_bytes{job="gaia"} > 200e6
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanize }}B of memory"
          description: "Compare that with its memory limit. A heap profile shows what the process itself uses."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiamemoryhigh'
      - alert: GaiaDescriptorsHigh
        expr: 'max by (instance) (process_open_fds{job="gaia"} / process_max_fds) > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: "Raise its limit (LimitNOFILE, or ulimits in Compose), and restart it."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadescriptorshigh'
      # A slot is free for a moment between two jobs, so a mean of 90 % counts as full.
      - alert: GaiaSlotsExhausted
        expr: |
          max by (subsystem) (avg_over_time(gaia_subsystem_running_jobs{subsystem!="browser"}[5m]))
          / (max by (subsystem) (avg_over_time(gaia_subsystem_slots[5m])) > 0) >= 0.9
          and min by (subsystem) (min_over_time(gaia_subsystem_ready_jobs[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The slots of {{ $labels.subsystem }} are busy, and jobs wait for them"
          description: "Add workers. If their processors are idle, give them more slots."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaslotsexhausted'
      # A worker has no more browser slots than tabs. So most jobs wait for a tab in the queue, and not in the worker.
      - alert: GaiaBrowserStarved
        expr: |
          max(
            gaia_browser_waiting > 5
            or max by (subsystem) (avg_over_time(gaia_subsystem_running_jobs{subsystem="browser"}[5m]))
            / (max by (subsystem) (avg_over_time(gaia_subsystem_slots[5m])) > 0) >= 0.9
            and min by (subsystem) (min_over_time(gaia_subsystem_ready_jobs[5m])) > 0
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Browser jobs wait for a tab"
          description: "Add browser workers. If their machines have free memory, raise browser.tabs."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiabrowserstarved'
      # Calls also wait while the pool has room, if their host has reached its own limit.
      - alert: GaiaApiPoolFull
        expr: 'max by (instance) (gaia_api_pool_utilisation > 0.95 or gaia_api_waiting > 0)'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The HTTP connections of {{ $labels.instance }} are in use, in total or for one host"
          description: "Check whether the host is slow. If it can take more calls, raise api.connections or api.connections_per_host."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiaapipoolfull'
      - alert: GaiaDatabaseWaiting
        expr: 'max by (instance) (quantile_over_time(0.5, gaia_database_waiting[5m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Calls of {{ $labels.instance }} wait for a connection to the database most of the time"
          description: "Check first whether statements are slow. If they are not, raise database.pool_size."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiadatabasewaiting'
      - alert: GaiaSessionsHigh
        expr: 'max(last_over_time(gaia_fleet_database_sessions[2m]) / last_over_time(gaia_fleet_database_sessions_max[2m])) > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the database server's connections are in use"
          description: "pg_stat_activity shows who has them. Lower database.pool_size, or raise max_connections."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiasessionshigh'
      - alert: GaiaWebFull
        expr: 'max by (instance, bound) (gaia_web_utilisation) > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to its bound for {{ $labels.bound }}"
          description: "It will soon refuse requests. Start another gaia web, or raise the bound."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiawebfull'
      - alert: GaiaGatewayFull
        expr: 'max by (instance) (haproxy_frontend_current_sessions{proxy="gateway"} / haproxy_frontend_limit_sessions) > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its connections"
          description: "Start another gateway, or raise gateway.connections."
          runbook_url: '{{ or $externalLabels.gaia_docs (print $externalURL "/user") }}/how-to/monitoring.md#gaiagatewayfull'
