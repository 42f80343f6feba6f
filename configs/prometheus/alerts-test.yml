# For `promtool test rules`. Each alert is tested just before and just after it fires.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  # GaiaJobErrors
  - <<: &usual {interval: 1m, external_labels: {gaia_docs: "https://example.org/docs"}}
    input_series:
      - series: 'gaia_jobs_total{subsystem="api",type="api.request.v1",outcome="succeeded"}'
        values: '0+98x60'
      - series: 'gaia_jobs_total{subsystem="api",type="api.request.v1",outcome="discarded"}'
        values: '0+2x60'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaJobErrors
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaJobErrors
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: api}
            exp_annotations:
              summary: "More than 1 % of the api jobs are discarded"
              description: "2% of the jobs in the last five minutes were discarded or are indeterminate."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajoberrors"
  # GaiaJobErrorsOfPrograms
  - <<: *usual
    input_series:
      - series: 'gaia_jobs_total{subsystem="browser",type="browser.visit.v1",outcome="succeeded"}'
        values: '0+9x60'
      - series: 'gaia_jobs_total{subsystem="browser",type="browser.visit.v1",outcome="discarded"}'
        values: '0+1x60'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaJobErrorsOfPrograms
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaJobErrorsOfPrograms
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: browser}
            exp_annotations:
              summary: "More than 5 % of the browser jobs are discarded"
              description: "10% of the jobs in the last five minutes were discarded or are indeterminate."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajoberrorsofprograms"
  # GaiaJobIndeterminate
  - <<: *usual
    input_series:
      - series: 'gaia_jobs_total{subsystem="process",type="process.run.v1",outcome="indeterminate"}'
        values: '0 0 0 0 0 1x30'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaJobIndeterminate
        exp_alerts: []
      - eval_time: 7m
        alertname: GaiaJobIndeterminate
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: process}
            exp_annotations:
              summary: "A process job may or may not have taken effect: an operator must decide"
              description: "Find it with gaia dead list, then decide with gaia job resolve."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajobindeterminate"
  # GaiaJobsBlocked
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_blocked_jobs{instance="d"}'
        values: '0 0 2x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: GaiaJobsBlocked
        exp_alerts: []
      - eval_time: 20m
        alertname: GaiaJobsBlocked
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Jobs are blocked because an upstream job did not succeed: an operator must decide"
              description: "gaia status names one of them, and gaia job explain says what to do."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajobsblocked"
  # GaiaGroupsBlocked
  - <<: *usual
    input_series:
      - series: 'gaia_backlog_blocked_groups{instance="d",subsystem="mail"}'
        values: '0 0 2x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: GaiaGroupsBlocked
        exp_alerts: []
      - eval_time: 20m
        alertname: GaiaGroupsBlocked
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: mail}
            exp_annotations:
              summary: "Groups of mail are blocked by discarded jobs: an operator must decide"
              description: "gaia backlog list names the jobs. Retry or skip them."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiagroupsblocked"
  # GaiaBacklogUnserved
  - <<: *usual
    input_series:
      - series: 'gaia_backlog_unserved_types{instance="d",subsystem="mail"}'
        values: '0 0 2x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: GaiaBacklogUnserved
        exp_alerts: []
      - eval_time: 20m
        alertname: GaiaBacklogUnserved
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: mail}
            exp_annotations:
              summary: "Jobs wait in the backlog of mail, but no live worker runs their type"
              description: "gaia status names the type. Start a worker that has it."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiabacklogunserved"
  # GaiaRetryStorm
  - <<: *usual
    input_series:
      - series: 'gaia_jobs_total{subsystem="api",type="t",outcome="succeeded"}'
        values: '0+5x60'
      - series: 'gaia_jobs_total{subsystem="api",type="t",outcome="retried"}'
        values: '0+5x60'
    alert_rule_test:
      - eval_time: 10m
        alertname: GaiaRetryStorm
        exp_alerts: []
      - eval_time: 16m
        alertname: GaiaRetryStorm
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: api}
            exp_annotations:
              summary: "More than 30 % of the api attempts fail and are retried"
              description: "A service that they need may be down. gaia dead list and the subsystem's dashboard show the errors."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaretrystorm"
  # GaiaQueueOld
  - <<: *usual
    input_series:
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",stage="queued",le="30"}'
        values: '0+1x60'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",stage="queued",le="60"}'
        values: '0+10x60'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",stage="queued",le="+Inf"}'
        values: '0+10x60'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaQueueOld
        exp_alerts: []
      - eval_time: 11m
        alertname: GaiaQueueOld
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: api}
            exp_annotations:
              summary: "Jobs of api wait in their queue for more than 30 s"
              description: "Add workers, or check whether the existing ones are stuck."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaqueueold"
  # GaiaNoConsumer
  - <<: *usual
    input_series:
      - series: 'rabbitmq_detailed_queue_messages_ready{vhost="gaia",queue="gaia.jobs.api",instance="r"}'
        values: '3x30'
      - series: 'rabbitmq_detailed_queue_consumers{vhost="gaia",queue="gaia.jobs.api",instance="r"}'
        values: '0x30'
      # Not a queue of the fleet.
      - series: 'rabbitmq_detailed_queue_messages_ready{vhost="gaia",queue="gaia.other.api",instance="r"}'
        values: '3x30'
      - series: 'rabbitmq_detailed_queue_consumers{vhost="gaia",queue="gaia.other.api",instance="r"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 1m
        alertname: GaiaNoConsumer
        exp_alerts: []
      - eval_time: 3m
        alertname: GaiaNoConsumer
        exp_alerts:
          - exp_labels: {severity: critical, vhost: gaia, queue: gaia.jobs.api, instance: r}
            exp_annotations:
              summary: "Messages wait in gaia.jobs.api, but it has no consumer"
              description: "Start a worker, gaia web for a pull subsystem, or a dispatcher for gaia.enqueue and gaia.ordered. If one is running, check its GET /readyz?verbose."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaianoconsumer"
  # GaiaUnroutable
  - <<: *usual
    input_series:
      - series: 'rabbitmq_detailed_queue_messages_ready{vhost="gaia",queue="gaia.unroutable"}'
        values: '0 0 1x20'
    alert_rule_test:
      - eval_time: 2m
        alertname: GaiaUnroutable
        exp_alerts: []
      - eval_time: 4m
        alertname: GaiaUnroutable
        exp_alerts:
          - exp_labels: {severity: warning, vhost: gaia, queue: gaia.unroutable}
            exp_annotations:
              summary: "Jobs were published, but there is no queue for them"
              description: "gaia dead list shows them. Correct the job type in the producer, or start workers for the subsystem."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaunroutable"
  # GaiaDeadLetters
  - <<: *usual
    input_series:
      - series: 'rabbitmq_detailed_queue_messages_ready{vhost="gaia",queue="gaia.dead"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaDeadLetters
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, vhost: gaia, queue: gaia.dead}
            exp_annotations:
              summary: "Messages were dead-lettered because no worker could run them"
              description: "gaia dead list shows them with the reasons."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadeadletters"
  # GaiaLinkDown, and a link without gaia_docs
  - interval: 1m
    external_url: http://prometheus:9090
    input_series:
      - series: 'gaia_broker_link_up{instance="w",part="worker",role="publish"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 30s
        alertname: GaiaLinkDown
        exp_alerts: []
      - eval_time: 2m
        alertname: GaiaLinkDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: w, part: worker, role: publish}
            exp_annotations:
              summary: "w has had no connection to the broker for a minute"
              description: "The connection: worker, publish."
              runbook_url: "http://prometheus:9090/user/how-to/monitoring.md#gaialinkdown"
  # GaiaLinkFlapping
  - <<: *usual
    input_series:
      - series: 'gaia_broker_losses_total{instance="w",part="worker",role="publish"}'
        values: '0+1x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaLinkFlapping
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaLinkFlapping
        exp_alerts:
          - exp_labels: {severity: warning, instance: w, part: worker, role: publish}
            exp_annotations:
              summary: "w keeps losing its connection to the broker"
              description: "Check the broker's log and the network."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaialinkflapping"
  # GaiaPublishingBlocked
  - <<: *usual
    input_series:
      - series: 'gaia_broker_blocked_seconds_total{instance="w",part="worker",role="publish"}'
        values: '0+60x30'
    alert_rule_test:
      - eval_time: 2m
        alertname: GaiaPublishingBlocked
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaPublishingBlocked
        exp_alerts:
          - exp_labels: {severity: critical, instance: w, part: worker, role: publish}
            exp_annotations:
              summary: "The broker blocks publishing because of an alarm"
              description: "A node is low on memory or disk space. rabbitmq-diagnostics alarms shows which."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiapublishingblocked"
  # GaiaPublishingRefused
  - <<: *usual
    input_series:
      - series: 'gaia_broker_published_total{instance="w",part="worker",outcome="refused"}'
        values: '0+60x30'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaPublishingRefused
        exp_alerts: []
      - eval_time: 8m
        alertname: GaiaPublishingRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: w, part: worker}
            exp_annotations:
              summary: "The broker rejects messages from w"
              description: "The worker keeps the results and publishes them again. Its log has the reason."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiapublishingrefused"
  # GaiaNoLeader
  - <<: *usual
    input_series:
      - series: 'gaia_dispatcher_leads{instance="d"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 30s
        alertname: GaiaNoLeader
        exp_alerts: []
      - eval_time: 2m
        alertname: GaiaNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No dispatcher leads, so delayed jobs, retries and jobs of dead workers wait"
              description: "Start a dispatcher. If some are running, check their logs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaianoleader"
  # GaiaLeaderFlapping
  - <<: *usual
    input_series:
      - series: 'gaia_dispatcher_terms_total{instance="d"}'
        values: '0+1x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: GaiaLeaderFlapping
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaLeaderFlapping
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The leading dispatcher keeps changing"
              description: "It loses its connection to the database. Check the network and the dispatchers' logs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaialeaderflapping"
  # GaiaDutyStuck
  - <<: *usual
    input_series:
      - series: 'gaia_dispatcher_duty_age_seconds{instance="d",duty="retain"}'
        values: '200x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaDutyStuck
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaDutyStuck
        exp_alerts:
          - exp_labels: {severity: critical, instance: d, duty: retain}
            exp_annotations:
              summary: "The leader's task retain has not succeeded for minutes"
              description: "The dispatcher's log has the error."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadutystuck"
  # GaiaOverdue
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_overdue_seconds{instance="d"}'
        values: '60x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: GaiaOverdue
        exp_alerts: []
      - eval_time: 3m
        alertname: GaiaOverdue
        exp_alerts:
          - exp_labels: {severity: critical, instance: d}
            exp_annotations:
              summary: "Jobs that are due are not published"
              description: "For 1m 0s. The broker rejects them, or the dispatcher is too slow."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaoverdue"
  # GaiaOffersStuck
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_stuck_offer_seconds{instance="d"}'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: GaiaOffersStuck
        exp_alerts: []
      - eval_time: 12m
        alertname: GaiaOffersStuck
        exp_alerts:
          - exp_labels: {severity: warning, instance: d}
            exp_annotations:
              summary: "Tasks wait, but no live session can take them"
              description: "gaia status says why. Start a session with the capabilities that they need."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaoffersstuck"
  # GaiaScheduleLate
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_schedule_late_seconds{instance="d"}'
        values: '90x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: GaiaScheduleLate
        exp_alerts: []
      - eval_time: 3m
        alertname: GaiaScheduleLate
        exp_alerts:
          - exp_labels: {severity: warning, instance: d}
            exp_annotations:
              summary: "A schedule is late"
              description: "gaia cron list shows which one."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaschedulelate"
  # GaiaScheduleSkipping
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_schedules_skipping{instance="d"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaScheduleSkipping
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaScheduleSkipping
        exp_alerts:
          - exp_labels: {severity: warning, instance: d}
            exp_annotations:
              summary: "A schedule skips ticks or is held up"
              description: "gaia status shows which one."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiascheduleskipping"
  # GaiaRescueStorm
  - <<: *usual
    input_series:
      - series: 'gaia_dispatcher_jobs_total{instance="d",what="workers-ended"}'
        values: '0+1x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: GaiaRescueStorm
        exp_alerts: []
      - eval_time: 7m
        alertname: GaiaRescueStorm
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Several workers have died"
              description: "A job may crash them. Check rescued jobs with gaia job explain, and the kernel's log."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiarescuestorm"
  # GaiaLeaseLost
  - <<: *usual
    input_series:
      - series: 'gaia_worker_lease_losses_total{instance="w"}'
        values: '0 0 0 1x20'
    alert_rule_test:
      - eval_time: 2m
        alertname: GaiaLeaseLost
        exp_alerts: []
      - eval_time: 5m
        alertname: GaiaLeaseLost
        exp_alerts:
          - exp_labels: {severity: warning, instance: w}
            exp_annotations:
              summary: "w lost its lease and cancelled its jobs"
              description: "The database did not answer for longer than worker.lease_ms, or the machine was suspended."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaialeaselost"
  # GaiaClaimsStalled
  - interval: 30s
    external_labels: {gaia_docs: "https://example.org/docs"}
    input_series:
      - series: 'gaia_worker_claims_stalled_seconds{instance="w"}'
        values: '0 0 0 0 12 42 72 102 132'
    alert_rule_test:
      - eval_time: 2m
        alertname: GaiaClaimsStalled
        exp_alerts: []
      - eval_time: 3m
        alertname: GaiaClaimsStalled
        exp_alerts:
          - exp_labels: {severity: critical, instance: w}
            exp_annotations:
              summary: "w has received jobs but does not claim them"
              description: "Its GET /health/claims says why. Restart it if the database and the broker are healthy."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaclaimsstalled"
  # GaiaSlotsExhausted
  - <<: *usual
    input_series:
      - series: 'gaia_worker_busy{instance="w",subsystem="api"}'
        values: '20x40'
      - series: 'gaia_worker_slots{instance="w",subsystem="api"}'
        values: '20x40'
      - series: 'gaia_worker_waiting{instance="w",subsystem="api"}'
        values: '5x40'
    alert_rule_test:
      - eval_time: 14m
        alertname: GaiaSlotsExhausted
        exp_alerts: []
      - eval_time: 16m
        alertname: GaiaSlotsExhausted
        exp_alerts:
          - exp_labels: {severity: warning, instance: w, subsystem: api}
            exp_annotations:
              summary: "All slots for api of w have been busy for 15 minutes"
              description: "Add workers, or more slots (worker.slots)."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaslotsexhausted"
  # GaiaTargetDown
  - <<: *usual
    input_series:
      - series: 'up{job="gaia",instance="w"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: GaiaTargetDown
        exp_alerts: []
      - eval_time: 3m
        alertname: GaiaTargetDown
        exp_alerts:
          - exp_labels: {severity: critical, job: gaia, instance: w}
            exp_annotations:
              summary: "w does not answer Prometheus"
              description: "It is down, or Prometheus has a different token than admin.token."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiatargetdown"
  # GaiaMemoryHigh
  - <<: *usual
    input_series:
      - series: 'process_resident_memory_bytes{job="gaia",instance="w"}'
        values: '2000000000x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaMemoryHigh
        exp_alerts: []
      - eval_time: 11m
        alertname: GaiaMemoryHigh
        exp_alerts:
          - exp_labels: {severity: warning, job: gaia, instance: w}
            exp_annotations:
              summary: "w uses more than 1 GB"
              description: "1.863GiB. A worker with a few hundred slots needs less than 100 MB."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiamemoryhigh"
  # GaiaDescriptorsHigh
  - <<: *usual
    input_series:
      - series: 'process_open_fds{job="gaia",instance="w"}'
        values: '900x20'
      - series: 'process_max_fds{job="gaia",instance="w"}'
        values: '1000x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaDescriptorsHigh
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaDescriptorsHigh
        exp_alerts:
          - exp_labels: {severity: warning, job: gaia, instance: w}
            exp_annotations:
              summary: "w has used most of its file descriptors"
              description: "Raise its limit (LimitNOFILE), or lower its slots."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadescriptorshigh"
  # GaiaSeriesRefused
  - <<: *usual
    input_series:
      - series: 'gaia_metrics_refused_total{instance="w"}'
        values: '0 0 5x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: GaiaSeriesRefused
        exp_alerts: []
      - eval_time: 4m
        alertname: GaiaSeriesRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: w}
            exp_annotations:
              summary: "w has too many metrics and drops some"
              description: "A label has too many values. Check the metrics that you added last."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaseriesrefused"
  # GaiaDatabaseWaiting
  - <<: *usual
    input_series:
      - series: 'gaia_database_waiting{instance="w",part="worker"}'
        values: '20x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaDatabaseWaiting
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaDatabaseWaiting
        exp_alerts:
          - exp_labels: {severity: warning, instance: w, part: worker}
            exp_annotations:
              summary: "Calls of w wait for a connection to the database"
              description: "Raise database.pool_size, or check why statements are slow."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadatabasewaiting"
  # GaiaDatabaseSlow
  - <<: *usual
    input_series:
      - series: 'gaia_database_seconds_bucket{le="0.25"}'
        values: '0+1x60'
      - series: 'gaia_database_seconds_bucket{le="0.5"}'
        values: '0+10x60'
      - series: 'gaia_database_seconds_bucket{le="+Inf"}'
        values: '0+10x60'
    alert_rule_test:
      - eval_time: 10m
        alertname: GaiaDatabaseSlow
        exp_alerts: []
      - eval_time: 16m
        alertname: GaiaDatabaseSlow
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The database answers slowly"
              description: "The 95th percentile is 486.1ms."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadatabaseslow"
  # GaiaDatabaseUnreachable
  - <<: *usual
    input_series:
      - series: 'gaia_database_failures_total{instance="w",part="worker"}'
        values: '0+5x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: GaiaDatabaseUnreachable
        exp_alerts: []
      - eval_time: 5m
        alertname: GaiaDatabaseUnreachable
        exp_alerts:
          - exp_labels: {severity: critical, instance: w}
            exp_annotations:
              summary: "The database does not answer w"
              description: "Check that the database is running, and check the network."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadatabaseunreachable"
  # GaiaDatabaseWentBack
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_database_failovers{instance="d"}'
        values: '0x5 1x10'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaDatabaseWentBack
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaDatabaseWentBack
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The database has failed over or was restored, and may have lost commits"
              description: "gaia status says since when. Jobs from that time can run again, or be missing."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadatabasewentback"
  # GaiaSessionsHigh
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_database_sessions{instance="d"}'
        values: '90x20'
      - series: 'gaia_fleet_database_sessions_max{instance="d"}'
        values: '100x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaSessionsHigh
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaSessionsHigh
        exp_alerts:
          - exp_labels: {severity: warning, instance: d}
            exp_annotations:
              summary: "The database has few connections left"
              description: "Raise max_connections or lower database.pool_size; docs/scaling.md says how many connections a process has."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiasessionshigh"
  # GaiaTransactionOld
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_database_transaction_seconds{instance="d"}'
        values: '600x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: GaiaTransactionOld
        exp_alerts: []
      - eval_time: 3m
        alertname: GaiaTransactionOld
        exp_alerts:
          - exp_labels: {severity: warning, instance: d}
            exp_annotations:
              summary: "A transaction has been open for minutes"
              description: "It prevents vacuum from cleaning up, so the ledger grows. Find it in pg_stat_activity."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiatransactionold"
  # GaiaTransactionIDs
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_database_transaction_ids{instance="d"}'
        values: '1200000000x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaTransactionIDs
        exp_alerts: []
      - eval_time: 11m
        alertname: GaiaTransactionIDs
        exp_alerts:
          - exp_labels: {severity: critical, instance: d}
            exp_annotations:
              summary: "The database has used half of its transaction ids"
              description: "Vacuum does not keep up. Check for old transactions, and check autovacuum's log."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiatransactionids"
  # GaiaBreakerOpen
  - <<: *usual
    input_series:
      - series: 'gaia_api_breakers{instance="w",state="open"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaBreakerOpen
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaBreakerOpen
        exp_alerts:
          - exp_labels: {severity: warning, instance: w}
            exp_annotations:
              summary: "A host fails so often that HTTP calls to it are paused"
              description: "gaia status shows which one."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiabreakeropen"
  # GaiaApiPoolFull
  - <<: *usual
    input_series:
      - series: 'gaia_api_pool_utilisation{instance="w"}'
        values: '1x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaApiPoolFull
        exp_alerts: []
      - eval_time: 11m
        alertname: GaiaApiPoolFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: w}
            exp_annotations:
              summary: "Nearly all HTTP connections of w are in use"
              description: "Add workers, or raise api.connections."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaapipoolfull"
  # GaiaBrowserCrashes
  - <<: *usual
    input_series:
      - series: 'gaia_browser_crashes_total{instance="w",what="tab"}'
        values: '0+1x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: GaiaBrowserCrashes
        exp_alerts: []
      - eval_time: 9m
        alertname: GaiaBrowserCrashes
        exp_alerts:
          - exp_labels: {severity: warning, instance: w}
            exp_annotations:
              summary: "Browsers of w crash or hang"
              description: "The machine may be low on memory. Check browser.instance_bytes."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiabrowsercrashes"
  # GaiaBrowserStarved
  - <<: *usual
    input_series:
      - series: 'gaia_browser_waiting{instance="w"}'
        values: '9x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaBrowserStarved
        exp_alerts: []
      - eval_time: 11m
        alertname: GaiaBrowserStarved
        exp_alerts:
          - exp_labels: {severity: warning, instance: w}
            exp_annotations:
              summary: "Browser jobs of w wait for a tab"
              description: "Add workers, or raise browser.tabs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiabrowserstarved"
  # GaiaNameCacheCold
  - <<: *usual
    input_series:
      - series: 'gaia_network_name_questions_total{source="hit"}'
        values: '0+60x60'
      - series: 'gaia_network_name_questions_total{source="miss"}'
        values: '0+60x60'
    alert_rule_test:
      - eval_time: 14m
        alertname: GaiaNameCacheCold
        exp_alerts: []
      - eval_time: 31m
        alertname: GaiaNameCacheCold
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The cache answers fewer than 80 % of the name lookups"
              description: "Few names repeat within a minute, or jobs ask for fresh answers."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaianamecachecold"
  # GaiaBacklogOld
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_oldest_seconds{subsystem="mail"}'
        values: '0+60x30'
    alert_rule_test:
      - eval_time: 15m
        alertname: GaiaBacklogOld
        exp_alerts: []
      - eval_time: 17m
        alertname: GaiaBacklogOld
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: "mail"}
            exp_annotations:
              summary: "A job of mail has been ready for more than ten minutes"
              description: "It has waited 17m 0s. Add workers, or check whether they are stuck."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiabacklogold"
  # GaiaWebErrors
  - <<: *usual
    input_series:
      - series: 'gaia_web_requests_total{instance="w",route="/v1/jobs",status="202"}'
        values: '0+90x30'
      - series: 'gaia_web_requests_total{instance="w",route="/v1/jobs",status="503"}'
        values: '0+10x30'
      - series: 'gaia_web_requests_total{instance="w",route="/healthz",status="200"}'
        values: '0+900x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaWebErrors
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaWebErrors
        exp_alerts:
          - exp_labels: {severity: critical, instance: "w"}
            exp_annotations:
              summary: "w answers more than 5 % of its requests with 5xx"
              description: "10% in the last five minutes."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaweberrors"
  # GaiaWebSlow
  - <<: *usual
    input_series:
      - series: 'gaia_web_request_seconds_bucket{method="POST",route="/v1/jobs",le="2.5"}'
        values: '0x30'
      - series: 'gaia_web_request_seconds_bucket{method="POST",route="/v1/jobs",le="5"}'
        values: '0+10x30'
      - series: 'gaia_web_request_seconds_bucket{method="POST",route="/v1/jobs",le="+Inf"}'
        values: '0+10x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: GaiaWebSlow
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaWebSlow
        exp_alerts:
          - exp_labels: {severity: warning, method: "POST", route: "/v1/jobs"}
            exp_annotations:
              summary: "POST /v1/jobs takes longer than 2.5 s"
              description: "The 95th percentile is 4.875s. Requests that ask to wait do not count."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiawebslow"
  # GaiaWebFull
  - <<: *usual
    input_series:
      - series: 'gaia_web_utilisation{instance="w",bound="waits"}'
        values: '0.5 0.5 0.9x30'
    alert_rule_test:
      - eval_time: 6m
        alertname: GaiaWebFull
        exp_alerts: []
      - eval_time: 8m
        alertname: GaiaWebFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: "w", bound: "waits"}
            exp_annotations:
              summary: "w is close to its bound for waits"
              description: "It will soon refuse requests. Start another gaia web, or raise the bound."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiawebfull"
  # GaiaGatewayErrors
  - <<: *usual
    input_series:
      - series: 'haproxy_frontend_http_responses_total{instance="g",proxy="gateway",code="2xx"}'
        values: '0+90x30'
      - series: 'haproxy_frontend_http_responses_total{instance="g",proxy="gateway",code="5xx"}'
        values: '0+10x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaGatewayErrors
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaGatewayErrors
        exp_alerts:
          - exp_labels: {severity: critical, instance: "g"}
            exp_annotations:
              summary: "The gateway g answers more than 5 % of its requests with 5xx"
              description: "10% in the last five minutes."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiagatewayerrors"
  # GaiaGatewayNoInstance
  - <<: *usual
    input_series:
      - series: 'haproxy_backend_active_servers{job="haproxy",proxy="gaia-web"}'
        values: '1 1 0x30'
      - series: 'haproxy_backend_active_servers{job="haproxy",proxy="gaia-table-clients"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: GaiaGatewayNoInstance
        exp_alerts: []
      - eval_time: 5m
        alertname: GaiaGatewayNoInstance
        exp_alerts:
          - exp_labels: {severity: critical, proxy: "gaia-web"}
            exp_annotations:
              summary: "A gateway has no healthy instance of gaia-web"
              description: "Requests for this service fail. Start an instance, or check its health path."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiagatewaynoinstance"
  # GaiaGatewayFull
  - <<: *usual
    input_series:
      - series: 'haproxy_frontend_current_sessions{instance="g",proxy="gateway"}'
        values: '50 50 90x30'
      - series: 'haproxy_frontend_limit_sessions{instance="g",proxy="gateway"}'
        values: '100x32'
    alert_rule_test:
      - eval_time: 6m
        alertname: GaiaGatewayFull
        exp_alerts: []
      - eval_time: 8m
        alertname: GaiaGatewayFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: "g"}
            exp_annotations:
              summary: "The gateway g has used most of its connections"
              description: "Start another gateway, or raise gateway.connections."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiagatewayfull"
  # GaiaMemorySearchDegraded
  - <<: *usual
    input_series:
      - series: 'gaia_memory_search_fallbacks_total'
        values: '0+5x30'
      - series: 'gaia_memory_searches_total{mode="text"}'
        values: '0+10x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: GaiaMemorySearchDegraded
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaMemorySearchDegraded
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Searches for memories use only the text, because the embedding service fails"
              description: "50% of the searches in the last five minutes."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiamemorysearchdegraded"
  # GaiaMemoryEmbeddingStuck
  - <<: *usual
    input_series:
      - series: 'gaia_jobs_total{type="memory.embed.v1",outcome="retried"}'
        values: '0+1x60'
      - series: 'gaia_jobs_total{type="memory.embed.v1",outcome="succeeded"}'
        values: '0+1x10 10x50'
    alert_rule_test:
      - eval_time: 30m
        alertname: GaiaMemoryEmbeddingStuck
        exp_alerts: []
      - eval_time: 40m
        alertname: GaiaMemoryEmbeddingStuck
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "New memories are not embedded"
              description: "Every attempt of memory.embed.v1 fails, so searches find new memories only by their text."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiamemoryembeddingstuck"
  # GaiaUsabilityEventsRejected
  - <<: *usual
    input_series:
      - series: 'gaia_usability_events_total{outcome="stored"}'
        values: '0+90x30'
      - series: 'gaia_usability_events_total{outcome="rejected"}'
        values: '0+10x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: GaiaUsabilityEventsRejected
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaUsabilityEventsRejected
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "More than 5 % of the events of learners are rejected"
              description: "10% in the last five minutes. An application sends invalid events."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiausabilityeventsrejected"
  # GaiaUsabilityLate
  - <<: *usual
    input_series:
      - series: 'gaia_job_stage_seconds_bucket{subsystem="usability",stage="queued",le="10"}'
        values: '0x30'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="usability",stage="queued",le="30"}'
        values: '0+10x30'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="usability",stage="queued",le="+Inf"}'
        values: '0+10x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaUsabilityLate
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaUsabilityLate
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Learner events wait more than 10 s in the queue, which delays alerts to teachers"
              description: "The 95th percentile is 29s."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiausabilitylate"
