# For `promtool test rules`. Each alert is tested just before and just after it fires. Other series in a test are near misses,
# which must stay silent.
# Tests/Product/test_alerts.py tests them from their causes.
rule_files: [alerts.yml]
evaluation_interval: 30s
group_eval_order: [gaia-records, gaia-decisions, gaia-jobs, gaia-processes, gaia-warnings]
tests:
  # GaiaJobIndeterminate: one job, which the first sample already has. The alert outlasts a change of the leader
  - <<: &usual {interval: 1m, external_labels: {gaia_docs: "https://example.org/docs"}}
    input_series:
      - series: 'gaia_subsystem_indeterminate_jobs{subsystem="shop",instance="d1"}'
        values: '_x5 1x2 stale'
      - series: 'gaia_subsystem_indeterminate_jobs{subsystem="shop",instance="d2"}'
        values: '_x9 1x30'
      - series: 'gaia_subsystem_undo_stuck_jobs{subsystem="shop",instance="d1"}'
        values: '_x5 0x2 stale'
      - series: 'gaia_subsystem_undo_stuck_jobs{subsystem="shop",instance="d2"}'
        values: '_x9 0x30'
      - series: 'gaia_subsystem_undo_stuck_jobs{subsystem="bank",instance="d1"}'
        values: '1x30'
      - series: 'gaia_subsystem_deploy_stopped_jobs{subsystem="shop",instance="d1"}'
        values: '_x5 0x2 stale'
      - series: 'gaia_subsystem_deploy_stopped_jobs{subsystem="shop",instance="d2"}'
        values: '_x9 0x30'
      - series: 'gaia_subsystem_deploy_stopped_jobs{subsystem="bank",instance="d1"}'
        values: '1x30'
      - series: 'gaia_subsystem_indeterminate_jobs{subsystem="bank",instance="d1"}'
        values: '2x30'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaJobIndeterminate
        exp_alerts: []
      - eval_time: 8m
        alertname: GaiaJobIndeterminate
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: shop}
            exp_annotations:
              summary: "A job of shop may or may not have taken effect"
              description: "Find it with gaia job list --state indeterminate. Check what it did, then resolve or retry it."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajobindeterminate"
  # GaiaUndoStuck
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_undo_stuck_jobs{subsystem="shop",instance="d1"}'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaUndoStuck
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaUndoStuck
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: shop}
            exp_annotations:
              summary: "A job of shop cannot undo its steps"
              description: "gaia status names it. Try the undo again, or undo the step by hand."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaundostuck"
  # GaiaJobSlowToEnd
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_slow_ending_jobs{subsystem="shop",instance="d1"}'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaJobSlowToEnd
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaJobSlowToEnd
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: shop}
            exp_annotations:
              summary: "A job of shop has waited for its undos or children for over 15 minutes"
              description: "gaia status names the oldest such job, and gaia job explain says what it waits for."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajobslowtoend"
  # GaiaDeployStoppedJobs
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_deploy_stopped_jobs{subsystem="shop",instance="d1"}'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 4m
        alertname: GaiaDeployStoppedJobs
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaDeployStoppedJobs
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: shop}
            exp_annotations:
              summary: "A deploy has stopped jobs of shop"
              description: "Their handler skips a recorded step. Declare the change or roll back, and retry them."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadeploystoppedjobs"
  # GaiaJobsBlocked
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_blocked_jobs'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaJobsBlocked
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaJobsBlocked
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "A run is blocked, because an upstream job did not succeed"
              description: "gaia status names a blocked job, and gaia job explain says what to do."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajobsblocked"
  # GaiaGroupsBlocked
  - <<: *usual
    input_series:
      - series: 'gaia_backlog_blocked_groups{subsystem="shop"}'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaGroupsBlocked
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaGroupsBlocked
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: shop}
            exp_annotations:
              summary: "A group of shop is blocked, because its first job did not succeed"
              description: "gaia backlog list names the job. Retry, resolve or skip it."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiagroupsblocked"
  # GaiaQuestionOpen
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_open_questions'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaQuestionOpen
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaQuestionOpen
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "A session has asked a question, and nobody has answered"
              description: "Read it with gaia session questions, and answer it with gaia session answer."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaquestionopen"
  # GaiaScheduleFailed
  - <<: *usual
    input_series:
      - series: 'gaia_schedule_failed_runs{schedule="nightly"}'
        values: '_x5 1x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaScheduleFailed
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaScheduleFailed
        exp_alerts:
          - exp_labels: {severity: critical, schedule: nightly}
            exp_annotations:
              summary: "The last run of the schedule nightly has failed"
              description: "gaia cron show names the job. Fix the cause, then retry the job or run the schedule again."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaschedulefailed"
  # GaiaScheduleSkipping
  - <<: *usual
    input_series:
      - series: 'gaia_schedule_skipping{schedule="nightly"}'
        values: '_x5 1x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaScheduleSkipping
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaScheduleSkipping
        exp_alerts:
          - exp_labels: {severity: warning, schedule: nightly}
            exp_annotations:
              summary: "The schedule nightly skips ticks, is held up, or is invalid"
              description: "gaia cron show says why, and gaia cron run runs it now."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiascheduleskipping"
  # GaiaDeadLetters
  - <<: *usual
    input_series:
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="gaia.dead"}'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaDeadLetters
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, queue: gaia.dead}
            exp_annotations:
              summary: "Messages wait in gaia.dead, because no worker can run them"
              description: "gaia dead list says why. Fix the producer, then retry or drop them."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadeadletters"
  # GaiaResultsRefused
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_unpublished_results'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaResultsRefused
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaResultsRefused
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The broker refuses results, probably because a subscriber's queue is full"
              description: "gaia status names the queue, and gaia results list counts the results."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaresultsrefused"
  # GaiaOutputsMissing
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_missing_outputs'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaOutputsMissing
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaOutputsMissing
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Jobs have succeeded, but their outputs could not be stored"
              description: "gaia status names their types and a job, and gaia job show says why."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaoutputsmissing"
  # GaiaEventsRejected
  - <<: *usual
    input_series:
      - series: 'gaia_usability_events_total{outcome="rejected"}'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaEventsRejected
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaEventsRejected
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Invalid events of learners were not stored"
              description: "gaia status names the latest batch, and gaia job show says why."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaeventsrejected"
  # GaiaQueuePolicyUnsafe
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_unsafe_queues'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaQueuePolicyUnsafe
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaQueuePolicyUnsafe
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "A policy of the broker can delete jobs or dead letters"
              description: "gaia doctor names the queue and the policy."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaqueuepolicyunsafe"
  # GaiaDatabaseWentBack
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_database_failovers'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaDatabaseWentBack
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaDatabaseWentBack
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The database has failed over or was restored, and may have lost commits"
              description: "gaia status says since when. Enqueue the jobs from that time again."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadatabasewentback"
  # GaiaJobErrors: a frequent type, and a rare one in a busy subsystem. Programs can fail more often
  - <<: *usual
    input_series:
      - series: 'gaia_type_discarded_jobs{subsystem="api",type="api.request.v1",window="1h"}'
        values: '_x5 20x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="api",type="api.request.v1",window="1h"}'
        values: '_x5 980x20'
      - series: 'gaia_subsystem_discarded_ratio{subsystem="api"}'
        values: '0x4 0.02x20'
      - series: 'gaia_type_discarded_jobs{subsystem="browser",type="browser.visit.v1",window="1h"}'
        values: '_x5 20x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="browser",type="browser.visit.v1",window="1h"}'
        values: '_x5 980x20'
      - series: 'gaia_subsystem_discarded_ratio{subsystem="browser"}'
        values: '0x4 0.02x20'
      - series: 'gaia_type_discarded_jobs{subsystem="shop",type="shop.refund.v1",window="24h"}'
        values: '_x5 3x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="shop",type="shop.refund.v1",window="24h"}'
        values: '_x5 0x20'
      - series: 'gaia_subsystem_discarded_ratio{subsystem="shop"}'
        values: '0x4 0.0001x20'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaJobErrors
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaJobErrors
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: api, type: api.request.v1}
            exp_annotations:
              summary: "2% of the recent jobs of api.request.v1 are discarded"
              description: "gaia dead list shows the causes. Fix them, then retry or drop the jobs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajoberrors"
          - exp_labels: {severity: critical, subsystem: shop, type: shop.refund.v1}
            exp_annotations:
              summary: "100% of the recent jobs of shop.refund.v1 are discarded"
              description: "gaia dead list shows the causes. Fix them, then retry or drop the jobs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajoberrors"
  # GaiaJobErrors: many types that each fail a little, but not a few failures in an idle subsystem
  - <<: *usual
    input_series:
      - series: 'gaia_type_discarded_jobs{subsystem="shop",type="shop.a.v1",window="1h"}'
        values: '_x5 4x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="shop",type="shop.a.v1",window="1h"}'
        values: '_x5 96x20'
      - series: 'gaia_type_discarded_jobs{subsystem="shop",type="shop.b.v1",window="1h"}'
        values: '_x5 4x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="shop",type="shop.b.v1",window="1h"}'
        values: '_x5 96x20'
      - series: 'gaia_type_discarded_jobs{subsystem="shop",type="shop.c.v1",window="1h"}'
        values: '_x5 4x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="shop",type="shop.c.v1",window="1h"}'
        values: '_x5 96x20'
      - series: 'gaia_subsystem_discarded_ratio{subsystem="shop"}'
        values: '0x4 0.04x20'
      - series: 'gaia_type_discarded_jobs{subsystem="idle",type="idle.a.v1",window="1h"}'
        values: '_x5 2x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="idle",type="idle.a.v1",window="1h"}'
        values: '_x5 0x20'
      - series: 'gaia_type_discarded_jobs{subsystem="idle",type="idle.a.v1",window="24h"}'
        values: '_x5 2x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="idle",type="idle.a.v1",window="24h"}'
        values: '_x5 0x20'
      - series: 'gaia_type_discarded_jobs{subsystem="idle",type="idle.b.v1",window="24h"}'
        values: '_x5 3x20'
      - series: 'gaia_type_succeeded_jobs{subsystem="idle",type="idle.b.v1",window="24h"}'
        values: '_x5 3x20'
      - series: 'gaia_subsystem_discarded_ratio{subsystem="idle"}'
        values: '0x4 1x20'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaJobErrors
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaJobErrors
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: shop}
            exp_annotations:
              summary: "4% of the recent jobs of shop are discarded"
              description: "gaia dead list shows the causes. Fix them, then retry or drop the jobs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajoberrors"
  # GaiaRetryStorm: a rare type in a busy subsystem, and many types together. One job that retries, or one burst, does not count
  - <<: *usual
    input_series:
      - series: 'gaia_type_retried_attempts{subsystem="shop",type="shop.refund.v1"}'
        values: '_x5 10x40'
      - series: 'gaia_type_attempts{subsystem="shop",type="shop.refund.v1"}'
        values: '_x5 10x40'
      - series: 'gaia_subsystem_retried_ratio{subsystem="shop"}'
        values: '0x4 0.001x40'
      - series: 'gaia_type_retried_attempts{subsystem="mail",type="mail.a.v1"}'
        values: '_x5 7x40'
      - series: 'gaia_type_attempts{subsystem="mail",type="mail.a.v1"}'
        values: '_x5 14x40'
      - series: 'gaia_type_retried_attempts{subsystem="mail",type="mail.b.v1"}'
        values: '_x5 7x40'
      - series: 'gaia_type_attempts{subsystem="mail",type="mail.b.v1"}'
        values: '_x5 14x40'
      - series: 'gaia_type_retried_attempts{subsystem="mail",type="mail.c.v1"}'
        values: '_x5 7x40'
      - series: 'gaia_type_attempts{subsystem="mail",type="mail.c.v1"}'
        values: '_x5 14x40'
      - series: 'gaia_subsystem_retried_ratio{subsystem="mail"}'
        values: '0x4 0.5x40'
      - series: 'gaia_type_retried_attempts{subsystem="idle",type="idle.a.v1"}'
        values: '_x5 9x40'
      - series: 'gaia_type_attempts{subsystem="idle",type="idle.a.v1"}'
        values: '_x5 9x40'
      - series: 'gaia_subsystem_retried_ratio{subsystem="idle"}'
        values: '0x4 1x40'
      - series: 'gaia_type_retried_attempts{subsystem="burst",type="burst.a.v1"}'
        values: '_x5 50x9 stale'
      - series: 'gaia_type_attempts{subsystem="burst",type="burst.a.v1"}'
        values: '_x5 50x9 stale'
    alert_rule_test:
      - eval_time: 19m
        alertname: GaiaRetryStorm
        exp_alerts: []
      - eval_time: 20m
        alertname: GaiaRetryStorm
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: shop, type: shop.refund.v1}
            exp_annotations:
              summary: "More than 30 % of the attempts of shop.refund.v1 fail and are retried"
              description: "gaia job list --state retrying shows the jobs. Repair the service that they need, or pause their type."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaretrystorm"
          - exp_labels: {severity: warning, subsystem: mail}
            exp_annotations:
              summary: "More than 30 % of the attempts of mail fail and are retried"
              description: "gaia job list --state retrying shows the jobs. Repair the service that they need, or pause their type."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaretrystorm"
  # GaiaNoWorker: in the backlog and in the broker, but not for a paused subsystem
  - <<: *usual
    input_series:
      - series: 'gaia_backlog_unserved_types{subsystem="shop"}'
        values: '0x4 1x40'
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="gaia.jobs.api"}'
        values: '0x4 1x40'
      - series: 'rabbitmq_detailed_queue_consumers{queue="gaia.jobs.api"}'
        values: '0x45'
      - series: 'gaia_subsystem_ready_jobs{subsystem="api"}'
        values: '0x4 1x40'
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="gaia.jobs.paused"}'
        values: '0x4 1x40'
      - series: 'rabbitmq_detailed_queue_consumers{queue="gaia.jobs.paused"}'
        values: '0x45'
      - series: 'gaia_subsystem_ready_jobs{subsystem="paused"}'
        values: '0x4 0x40'
    alert_rule_test:
      - eval_time: 7m
        alertname: GaiaNoWorker
        exp_alerts: []
      - eval_time: 8m
        alertname: GaiaNoWorker
        exp_alerts:
          - exp_labels: {severity: critical, subsystem: shop}
            exp_annotations:
              summary: "Jobs of shop wait, but no worker runs them"
              description: "gaia status says what is missing. Start a worker that has their type. Pull workers also need gaia web."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaianoworker"
          - exp_labels: {severity: critical, subsystem: api}
            exp_annotations:
              summary: "Jobs of api wait, but no worker runs them"
              description: "gaia status says what is missing. Start a worker that has their type. Pull workers also need gaia web."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaianoworker"
  # GaiaOffersStuck
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_stuck_offer_seconds'
        values: '0x4 301x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaOffersStuck
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaOffersStuck
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Tasks wait, but no live session can take them"
              description: "gaia status says why. Start a session with the capabilities that they need."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaoffersstuck"
  # GaiaBacklogOld
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_oldest_seconds{subsystem="usability"}'
        values: '0x4 20x40'
      - series: 'gaia_subsystem_oldest_seconds{subsystem="api"}'
        values: '0x4 20x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaBacklogOld
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaBacklogOld
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: usability}
            exp_annotations:
              summary: "A job of usability has been ready for 20s"
              description: "If all slots are busy, add workers. Otherwise, run gaia doctor."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiabacklogold"
  # GaiaWorkersDying
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_lost_workers{subsystem="shop"}'
        values: '3x4 4x40'
      - series: 'gaia_subsystem_lost_workers{subsystem="session"}'
        values: '9x45'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaWorkersDying
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaWorkersDying
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "4 workers have died in 15 minutes"
              description: "Check their logs and the kernel's log. gaia job explain shows whether a job crashes them."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaworkersdying"
  # GaiaHandlerStuck
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_stuck_handlers{subsystem="shop"}'
        values: '0x4 1x40'
    alert_rule_test:
      - eval_time: 14m
        alertname: GaiaHandlerStuck
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaHandlerStuck
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: shop}
            exp_annotations:
              summary: "A handler of shop does not stop"
              description: "gaia status names its worker. Restart that worker."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiahandlerstuck"
  # GaiaClaimsStalled
  - <<: *usual
    input_series:
      - series: 'gaia_worker_claims_stalled_seconds{instance="w1"}'
        values: '0x4 20x40'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaClaimsStalled
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaClaimsStalled
        exp_alerts:
          - exp_labels: {severity: critical, instance: w1}
            exp_annotations:
              summary: "w1 has received jobs but does not claim them"
              description: "Its GET /health/claims says why. Restart it if the database and the broker are healthy."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaclaimsstalled"
  # GaiaNoLeader
  - <<: *usual
    input_series:
      - series: 'gaia_dispatcher_leads'
        values: '1x4 stale'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaNoLeader
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No dispatcher leads, so retries and schedules wait, and most alerts cannot fire"
              description: "Start a dispatcher. If some are running, check their logs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaianoleader"
  # GaiaLeaderStuck: each cause keeps it pending for one minute
  - <<: *usual
    input_series:
      - series: 'gaia_dispatcher_duty_age_seconds{duty="stage"}'
        values: '0x4 151 0x30'
      - series: 'gaia_fleet_overdue_seconds'
        values: '0x5 31 0x30'
      - series: 'gaia_fleet_schedule_late_seconds'
        values: '0x6 61 0x30'
      - series: 'rabbitmq_detailed_queue_messages_ready{queue="gaia.enqueue"}'
        values: '0x7 1x30'
      - series: 'rabbitmq_detailed_queue_consumers{queue="gaia.enqueue"}'
        values: '0x45'
    alert_rule_test:
      - eval_time: 7m
        alertname: GaiaLeaderStuck
        exp_alerts: []
      - eval_time: 8m
        alertname: GaiaLeaderStuck
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The dispatchers are behind with due jobs, schedules, enqueue requests or other duties"
              description: "gaia status says with what. The leader's log and its GET /health/dispatcher have the error."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaialeaderstuck"
  # GaiaTargetDown
  - <<: *usual
    input_series:
      - series: 'up{job="rabbitmq",instance="r1"}'
        values: '1x4 0x40'
    alert_rule_test:
      - eval_time: 6m
        alertname: GaiaTargetDown
        exp_alerts: []
      - eval_time: 7m
        alertname: GaiaTargetDown
        exp_alerts:
          - exp_labels: {severity: critical, job: rabbitmq, instance: r1}
            exp_annotations:
              summary: "r1 does not answer Prometheus"
              description: "Start it. If it is running, check that Prometheus sends admin.token."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiatargetdown"
  # GaiaLinkDown
  - <<: *usual
    input_series:
      - series: 'gaia_broker_link_up{instance="w1",role="publish"}'
        values: '1x4 0x40'
      - series: 'gaia_broker_link_up{instance="w1",role="consume"}'
        values: '1x45'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaLinkDown
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaLinkDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: w1}
            exp_annotations:
              summary: "w1 has no connection to the broker"
              description: "Its GET /health/broker has the error. Check the broker and the network."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaialinkdown"
  # GaiaPublishingBlocked
  - <<: *usual
    input_series:
      - series: 'gaia_broker_blocked_seconds_total{instance="w1"}'
        values: '0x4 60+60x30'
    alert_rule_test:
      - eval_time: 6m
        alertname: GaiaPublishingBlocked
        exp_alerts: []
      - eval_time: 9m
        alertname: GaiaPublishingBlocked
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The broker blocks publishing because of an alarm"
              description: "rabbitmq-diagnostics alarms names the node. Give it more memory or disk space."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiapublishingblocked"
  # GaiaDatabaseUnreachable
  - <<: *usual
    input_series:
      - series: 'gaia_database_failures_total{instance="w1"}'
        values: '0x4 10+10x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: GaiaDatabaseUnreachable
        exp_alerts: []
      - eval_time: 6m
        alertname: GaiaDatabaseUnreachable
        exp_alerts:
          - exp_labels: {severity: critical, instance: w1}
            exp_annotations:
              summary: "The database does not answer w1"
              description: "Check that the database is running, and check the network."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadatabaseunreachable"
  # GaiaTransactionIDs
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_database_transaction_ids'
        values: '0x4 1100000000x40'
    alert_rule_test:
      - eval_time: 14m
        alertname: GaiaTransactionIDs
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaTransactionIDs
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The database has used half of its transaction ids"
              description: "End old transactions, and check autovacuum's log."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiatransactionids"
  # GaiaWebErrors: a whole process, and one route or service of a busy one. Health checks and a few errors do not count
  - <<: *usual
    input_series:
      - series: 'gaia_web_errors_total{instance="web"}'
        values: '0x4 50+50x30'
      - series: 'gaia_web_requests_total{instance="web",route="/v1/jobs",status="200"}'
        values: '0+100x45'
      - series: 'haproxy_frontend_http_responses_total{instance="gateway",proxy="gateway",code="5xx"}'
        values: '0x4 50+50x30'
      - series: 'gaia_web_requests_total{instance="busy-web",route="/v1/jobs",status="200"}'
        values: '0+100000x45'
      - series: 'gaia_web_requests_total{instance="busy-web",route="/v1/runs",status="500"}'
        values: '0x4 50+50x30'
      - series: 'haproxy_backend_http_responses_total{job="haproxy",instance="busy-gateway",proxy="shop",code="2xx"}'
        values: '0+100000x45'
      - series: 'haproxy_backend_http_responses_total{job="haproxy",instance="busy-gateway",proxy="chat",code="5xx"}'
        values: '0x4 50+50x30'
      - series: 'gaia_web_errors_total{instance="idle-web"}'
        values: '0x4 4x30'
      - series: 'gaia_web_requests_total{instance="idle-web",route="/v1/jobs",status="500"}'
        values: '0x4 4x30'
      - series: 'gaia_web_requests_total{instance="idle-web",route="/health",status="503"}'
        values: '0x4 50+50x30'
      - series: 'gaia_web_requests_total{instance="idle-web",route="/healthz",status="503"}'
        values: '0x4 50+50x30'
      - series: 'haproxy_frontend_http_responses_total{instance="idle-gateway",proxy="gateway",code="5xx"}'
        values: '0x4 4x30'
      - series: 'haproxy_backend_http_responses_total{job="haproxy",instance="idle-gateway",proxy="shop",code="5xx"}'
        values: '0x4 4x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaWebErrors
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaWebErrors
        exp_alerts:
          - exp_labels: {severity: critical, instance: web}
            exp_annotations:
              summary: "web answers more than 5 % of the requests for a route or a service with 5xx"
              description: "Its Grafana dashboard shows which one fails. Check its log and its GET /health."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaweberrors"
          - exp_labels: {severity: critical, instance: gateway}
            exp_annotations:
              summary: "gateway answers more than 5 % of the requests for a route or a service with 5xx"
              description: "Its Grafana dashboard shows which one fails. Check its log and its GET /health."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaweberrors"
          - exp_labels: {severity: critical, instance: busy-web}
            exp_annotations:
              summary: "busy-web answers more than 5 % of the requests for a route or a service with 5xx"
              description: "Its Grafana dashboard shows which one fails. Check its log and its GET /health."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaweberrors"
          - exp_labels: {severity: critical, instance: busy-gateway}
            exp_annotations:
              summary: "busy-gateway answers more than 5 % of the requests for a route or a service with 5xx"
              description: "Its Grafana dashboard shows which one fails. Check its log and its GET /health."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaweberrors"
  # GaiaWebErrors: a route that fails every five minutes, but not one that failed in a short outage
  - <<: *usual
    input_series:
      - series: 'gaia_web_requests_total{instance="web",route="/v1/jobs",status="200"}'
        values: '0+100000x60'
      - series: 'gaia_web_requests_total{instance="web",route="/v1/runs",status="500"}'
        values: '0x4 1x4 2x4 3x4 4x4 5x4 6x4 7x4 8x4 9x4 10x4 11x4'
      - series: 'gaia_web_requests_total{instance="recovered",route="/v1/runs",status="500"}'
        values: '0x4 9x55'
    alert_rule_test:
      - eval_time: 29m
        alertname: GaiaWebErrors
        exp_alerts: []
      - eval_time: 30m
        alertname: GaiaWebErrors
        exp_alerts:
          - exp_labels: {severity: critical, instance: web}
            exp_annotations:
              summary: "web answers more than 5 % of the requests for a route or a service with 5xx"
              description: "Its Grafana dashboard shows which one fails. Check its log and its GET /health."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaweberrors"
  # GaiaGatewayNoInstance
  - <<: *usual
    input_series:
      - series: 'haproxy_backend_active_servers{job="haproxy",proxy="shop"}'
        values: '1x4 0x40'
      - series: 'haproxy_backend_active_servers{job="haproxy",proxy="gaia-successor"}'
        values: '0x45'
    alert_rule_test:
      - eval_time: 6m
        alertname: GaiaGatewayNoInstance
        exp_alerts: []
      - eval_time: 7m
        alertname: GaiaGatewayNoInstance
        exp_alerts:
          - exp_labels: {severity: critical, proxy: shop}
            exp_annotations:
              summary: "A gateway has no healthy instance of shop"
              description: "Requests for this service fail. Start an instance, or check its health path."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiagatewaynoinstance"
  # GaiaApiSlow: in a new fleet, but not for a type with few runs
  - <<: *usual
    input_series:
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.request.v1",stage="run",le="5"}'
        values: '0x4 0x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.request.v1",stage="run",le="10"}'
        values: '0x4 30+30x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.request.v1",stage="run",le="+Inf"}'
        values: '0x4 30+30x120'
      - series: 'gaia_job_stage_seconds_count{subsystem="api",type="api.request.v1",stage="run"}'
        values: '0x4 30+30x120'
      - series: 'gaia_job_stage_seconds_sum{subsystem="api",type="api.request.v1",stage="run"}'
        values: '0x4 30+30x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.rare.v1",stage="run",le="5"}'
        values: '0x4 0x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.rare.v1",stage="run",le="10"}'
        values: '0x4 1+1x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.rare.v1",stage="run",le="+Inf"}'
        values: '0x4 1+1x120'
      - series: 'gaia_job_stage_seconds_count{subsystem="api",type="api.rare.v1",stage="run"}'
        values: '0x4 1+1x120'
      - series: 'gaia_job_stage_seconds_sum{subsystem="api",type="api.rare.v1",stage="run"}'
        values: '0x4 1+1x120'
    alert_rule_test:
      - eval_time: 19m
        alertname: GaiaApiSlow
        exp_alerts: []
      - eval_time: 20m
        alertname: GaiaApiSlow
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: api, type: api.request.v1}
            exp_annotations:
              summary: "Jobs of api.request.v1 take longer than 5 s, and are slower than usual"
              description: "The 95th percentile is 9.75s. Check the hosts that they call, and gaia limit list."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaapislow"
  # GaiaApiSlow: a type that was fast for an hour, but not one that has always been slow
  - <<: *usual
    input_series:
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.request.v1",stage="run",le="5"}'
        values: '0+30x69 2070x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.request.v1",stage="run",le="30"}'
        values: '0+30x69 2100+30x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.request.v1",stage="run",le="+Inf"}'
        values: '0+30x69 2100+30x120'
      - series: 'gaia_job_stage_seconds_count{subsystem="api",type="api.request.v1",stage="run"}'
        values: '0+30x69 2100+30x120'
      - series: 'gaia_job_stage_seconds_sum{subsystem="api",type="api.request.v1",stage="run"}'
        values: '0+30x69 2100+30x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.report.v1",stage="run",le="5"}'
        values: '0x200'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.report.v1",stage="run",le="10"}'
        values: '0+30x200'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="api",type="api.report.v1",stage="run",le="+Inf"}'
        values: '0+30x200'
      - series: 'gaia_job_stage_seconds_count{subsystem="api",type="api.report.v1",stage="run"}'
        values: '0+30x200'
      - series: 'gaia_job_stage_seconds_sum{subsystem="api",type="api.report.v1",stage="run"}'
        values: '0+30x200'
    alert_rule_test:
      - eval_time: 84m
        alertname: GaiaApiSlow
        exp_alerts: []
      - eval_time: 85m
        alertname: GaiaApiSlow
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: api, type: api.request.v1}
            exp_annotations:
              summary: "Jobs of api.request.v1 take longer than 5 s, and are slower than usual"
              description: "The 95th percentile is 28.75s. Check the hosts that they call, and gaia limit list."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaapislow"
  # GaiaFileSlow: not for a type with few runs
  - <<: *usual
    input_series:
      - series: 'gaia_job_stage_seconds_bucket{subsystem="file",type="file.read.v1",stage="run",le="2.5"}'
        values: '0x4 0x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="file",type="file.read.v1",stage="run",le="5"}'
        values: '0x4 30+30x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="file",type="file.read.v1",stage="run",le="+Inf"}'
        values: '0x4 30+30x120'
      - series: 'gaia_job_stage_seconds_count{subsystem="file",type="file.read.v1",stage="run"}'
        values: '0x4 30+30x120'
      - series: 'gaia_job_stage_seconds_sum{subsystem="file",type="file.read.v1",stage="run"}'
        values: '0x4 30+30x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="file",type="file.copy.v1",stage="run",le="2.5"}'
        values: '0x4 0x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="file",type="file.copy.v1",stage="run",le="5"}'
        values: '0x4 1+1x120'
      - series: 'gaia_job_stage_seconds_bucket{subsystem="file",type="file.copy.v1",stage="run",le="+Inf"}'
        values: '0x4 1+1x120'
      - series: 'gaia_job_stage_seconds_count{subsystem="file",type="file.copy.v1",stage="run"}'
        values: '0x4 1+1x120'
      - series: 'gaia_job_stage_seconds_sum{subsystem="file",type="file.copy.v1",stage="run"}'
        values: '0x4 1+1x120'
    alert_rule_test:
      - eval_time: 19m
        alertname: GaiaFileSlow
        exp_alerts: []
      - eval_time: 20m
        alertname: GaiaFileSlow
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: file, type: file.read.v1}
            exp_annotations:
              summary: "Jobs of file.read.v1 take longer than 2.5 s, and are slower than usual"
              description: "The 95th percentile is 4.875s. Check the disk or the store of each root in gaia root list."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiafileslow"
  # GaiaJobsSlow: not for a type that is less slow, is still quick, has few runs, or had one slow minute
  - <<: *usual
    input_series:
      - series: 'gaia_job_stage_seconds_count{subsystem="shop",type="shop.order.v1",stage="run"}'
        values: '0+10x130'
      - series: 'gaia_job_stage_seconds_sum{subsystem="shop",type="shop.order.v1",stage="run"}'
        values: '0+10x69 990+300x60'
      - series: 'gaia_job_stage_seconds_count{subsystem="shop",type="shop.less.v1",stage="run"}'
        values: '0+10x130'
      - series: 'gaia_job_stage_seconds_sum{subsystem="shop",type="shop.less.v1",stage="run"}'
        values: '0+10x69 719+29x60'
      - series: 'gaia_job_stage_seconds_count{subsystem="shop",type="shop.quick.v1",stage="run"}'
        values: '0+10x130'
      - series: 'gaia_job_stage_seconds_sum{subsystem="shop",type="shop.quick.v1",stage="run"}'
        values: '0+1x69 78+9x60'
      - series: 'gaia_job_stage_seconds_count{subsystem="shop",type="shop.rare.v1",stage="run"}'
        values: '0+1x130'
      - series: 'gaia_job_stage_seconds_sum{subsystem="shop",type="shop.rare.v1",stage="run"}'
        values: '0+1x69 99+30x60'
      - series: 'gaia_job_stage_seconds_count{subsystem="shop",type="shop.once.v1",stage="run"}'
        values: '0+10x130'
      - series: 'gaia_job_stage_seconds_sum{subsystem="shop",type="shop.once.v1",stage="run"}'
        values: '0+10x69 6690+10x60'
    alert_rule_test:
      - eval_time: 84m
        alertname: GaiaJobsSlow
        exp_alerts: []
      - eval_time: 85m
        alertname: GaiaJobsSlow
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: shop, type: shop.order.v1}
            exp_annotations:
              summary: "Jobs of shop.order.v1 take more than three times as long as usual"
              description: "The mean is 30s. Check the last deploy, and the services that the handler calls."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiajobsslow"
  # GaiaWebSlow: not for a health check, or a route with few requests
  - <<: *usual
    input_series:
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/v1/jobs",le="2.5"}'
        values: '0x4 0x60'
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/v1/jobs",le="5"}'
        values: '0x4 30+30x60'
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/v1/jobs",le="+Inf"}'
        values: '0x4 30+30x60'
      - series: 'gaia_web_request_seconds_count{method="GET",route="/v1/jobs"}'
        values: '0x4 30+30x60'
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/health",le="2.5"}'
        values: '0x4 0x60'
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/health",le="5"}'
        values: '0x4 30+30x60'
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/health",le="+Inf"}'
        values: '0x4 30+30x60'
      - series: 'gaia_web_request_seconds_count{method="GET",route="/health"}'
        values: '0x4 30+30x60'
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/v1/runs",le="2.5"}'
        values: '0x4 0x60'
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/v1/runs",le="5"}'
        values: '0x4 3+3x60'
      - series: 'gaia_web_request_seconds_bucket{method="GET",route="/v1/runs",le="+Inf"}'
        values: '0x4 3+3x60'
      - series: 'gaia_web_request_seconds_count{method="GET",route="/v1/runs"}'
        values: '0x4 3+3x60'
    alert_rule_test:
      - eval_time: 14m
        alertname: GaiaWebSlow
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaWebSlow
        exp_alerts:
          - exp_labels: {severity: warning, method: GET, route: /v1/jobs}
            exp_annotations:
              summary: "GET /v1/jobs takes longer than 2.5 s"
              description: "The 95th percentile is 4.875s. Check the database and the broker with gaia doctor."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiawebslow"
  # GaiaDatabaseSlow: not for a process with few calls
  - <<: *usual
    input_series:
      - series: 'gaia_database_seconds_bucket{instance="w1",le="0.25"}'
        values: '0x4 0x60'
      - series: 'gaia_database_seconds_bucket{instance="w1",le="0.5"}'
        values: '0x4 30+30x60'
      - series: 'gaia_database_seconds_bucket{instance="w1",le="+Inf"}'
        values: '0x4 30+30x60'
      - series: 'gaia_database_seconds_count{instance="w1"}'
        values: '0x4 30+30x60'
      - series: 'gaia_database_seconds_bucket{instance="idle",le="0.25"}'
        values: '0x4 0x60'
      - series: 'gaia_database_seconds_bucket{instance="idle",le="0.5"}'
        values: '0x4 3+3x60'
      - series: 'gaia_database_seconds_bucket{instance="idle",le="+Inf"}'
        values: '0x4 3+3x60'
      - series: 'gaia_database_seconds_count{instance="idle"}'
        values: '0x4 3+3x60'
    alert_rule_test:
      - eval_time: 14m
        alertname: GaiaDatabaseSlow
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaDatabaseSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: w1}
            exp_annotations:
              summary: "The database answers w1 slowly"
              description: "The 95th percentile is 487.5ms. Run gaia doctor, and look for locks in pg_stat_activity."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadatabaseslow"
  # GaiaThroughputFalling: work becomes slow, or all workers are gone, in a fleet that is half an hour old.
  # It is silent at night, for a pause and the time after it, for a backlog at the usual rate, and for a subsystem with few jobs
  - <<: *usual
    input_series:
      - series: 'gaia_jobs_total{subsystem="slow",outcome="succeeded"}'
        values: '0+100x29 2910+10x30'
      - series: 'gaia_subsystem_oldest_seconds{subsystem="slow"}'
        values: '0x29 60+60x30'
      - series: 'gaia_jobs_total{subsystem="gone",outcome="succeeded"}'
        values: '0+100x29 stale'
      - series: 'gaia_subsystem_oldest_seconds{subsystem="gone"}'
        values: '0x29 60+60x30'
      - series: 'gaia_jobs_total{subsystem="night",outcome="succeeded"}'
        values: '0+100x29 2910+10x30'
      - series: 'gaia_subsystem_oldest_seconds{subsystem="night"}'
        values: '1x60'
      - series: 'gaia_jobs_total{subsystem="paused",outcome="succeeded"}'
        values: '0+100x29 2900x30'
      - series: 'gaia_subsystem_oldest_seconds{subsystem="paused"}'
        values: '0x60'
      - series: 'gaia_jobs_total{subsystem="resumed",outcome="succeeded"}'
        values: '0+100x29 2900x9 3000+100x20'
      - series: 'gaia_subsystem_oldest_seconds{subsystem="resumed"}'
        values: '0x39 600x20'
      - series: 'gaia_jobs_total{subsystem="flooded",outcome="succeeded"}'
        values: '0+100x60'
      - series: 'gaia_subsystem_oldest_seconds{subsystem="flooded"}'
        values: '0x29 60+60x30'
      - series: 'gaia_jobs_total{subsystem="rare",outcome="succeeded"}'
        values: '0+4x29 116x30'
      - series: 'gaia_subsystem_oldest_seconds{subsystem="rare"}'
        values: '0x29 60+60x30'
    alert_rule_test:
      - eval_time: 44m
        alertname: GaiaThroughputFalling
        exp_alerts: []
      - eval_time: 45m
        alertname: GaiaThroughputFalling
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: slow}
            exp_annotations:
              summary: "Jobs of slow wait, and fewer than half as many succeed as in the hour before"
              description: "gaia top shows whether workers are missing, or whether jobs are slow or fail."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiathroughputfalling"
          - exp_labels: {severity: warning, subsystem: gone}
            exp_annotations:
              summary: "Jobs of gone wait, and fewer than half as many succeed as in the hour before"
              description: "gaia top shows whether workers are missing, or whether jobs are slow or fail."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiathroughputfalling"
      - eval_time: 55m
        alertname: GaiaThroughputFalling
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: slow}
            exp_annotations:
              summary: "Jobs of slow wait, and fewer than half as many succeed as in the hour before"
              description: "gaia top shows whether workers are missing, or whether jobs are slow or fail."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiathroughputfalling"
          - exp_labels: {severity: warning, subsystem: gone}
            exp_annotations:
              summary: "Jobs of gone wait, and fewer than half as many succeed as in the hour before"
              description: "gaia top shows whether workers are missing, or whether jobs are slow or fail."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiathroughputfalling"
  # GaiaMemoryHigh: a process alone, with its programs, and with its browsers
  - <<: *usual
    input_series:
      - series: 'process_resident_memory_bytes{job="gaia",instance="web"}'
        values: '199e6x4 201e6x20'
      - series: 'process_resident_memory_bytes{job="gaia",instance="programs"}'
        values: '100e6x25'
      - series: 'gaia_process_memory_bytes{job="gaia",instance="programs"}'
        values: '299e6x4 301e6x20'
      - series: 'process_resident_memory_bytes{job="gaia",instance="browsers"}'
        values: '100e6x25'
      - series: 'gaia_browser_memory_bytes{job="gaia",instance="browsers"}'
        values: '2.2e9x4 2.4e9x20'
      - series: 'process_resident_memory_bytes{job="prometheus",instance="p"}'
        values: '1e9x25'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaMemoryHigh
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaMemoryHigh
        exp_alerts:
          - exp_labels: {severity: warning, instance: web}
            exp_annotations:
              summary: "web uses 201MB of memory"
              description: "Compare that with its memory limit. A heap profile shows what the process itself uses."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiamemoryhigh"
          - exp_labels: {severity: warning, instance: programs}
            exp_annotations:
              summary: "programs uses 401MB of memory"
              description: "Compare that with its memory limit. A heap profile shows what the process itself uses."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiamemoryhigh"
          - exp_labels: {severity: warning, instance: browsers}
            exp_annotations:
              summary: "browsers uses 2.5GB of memory"
              description: "Compare that with its memory limit. A heap profile shows what the process itself uses."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiamemoryhigh"
  # GaiaDescriptorsHigh
  - <<: *usual
    input_series:
      - series: 'process_open_fds{job="gaia",instance="w1"}'
        values: '800x4 810x20'
      - series: 'process_max_fds{job="gaia",instance="w1"}'
        values: '1000x25'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaDescriptorsHigh
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaDescriptorsHigh
        exp_alerts:
          - exp_labels: {severity: warning, instance: w1}
            exp_annotations:
              summary: "w1 uses 81% of its file descriptors"
              description: "Raise its limit (LimitNOFILE, or ulimits in Compose), and restart it."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadescriptorshigh"
  # GaiaSlotsExhausted: not if no job waits, if slots are free, or for browsers, which have their own alert
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_running_jobs{subsystem="shop"}'
        values: '20x9 18 20x30'
      - series: 'gaia_subsystem_slots{subsystem="shop"}'
        values: '20x40'
      - series: 'gaia_subsystem_ready_jobs{subsystem="shop"}'
        values: '0x4 9x35'
      - series: 'gaia_subsystem_running_jobs{subsystem="enough"}'
        values: '20x40'
      - series: 'gaia_subsystem_slots{subsystem="enough"}'
        values: '20x40'
      - series: 'gaia_subsystem_ready_jobs{subsystem="enough"}'
        values: '0x40'
      - series: 'gaia_subsystem_running_jobs{subsystem="free"}'
        values: '17x40'
      - series: 'gaia_subsystem_slots{subsystem="free"}'
        values: '20x40'
      - series: 'gaia_subsystem_ready_jobs{subsystem="free"}'
        values: '9x40'
      - series: 'gaia_subsystem_running_jobs{subsystem="browser"}'
        values: '20x40'
      - series: 'gaia_subsystem_slots{subsystem="browser"}'
        values: '20x40'
      - series: 'gaia_subsystem_ready_jobs{subsystem="browser"}'
        values: '9x40'
    alert_rule_test:
      - eval_time: 19m
        alertname: GaiaSlotsExhausted
        exp_alerts: []
      - eval_time: 20m
        alertname: GaiaSlotsExhausted
        exp_alerts:
          - exp_labels: {severity: warning, subsystem: shop}
            exp_annotations:
              summary: "The slots of shop are busy, and jobs wait for them"
              description: "Add workers. If their processors are idle, give them more slots."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaslotsexhausted"
  # GaiaBrowserStarved: jobs wait in the queue
  - <<: *usual
    input_series:
      - series: 'gaia_subsystem_running_jobs{subsystem="browser"}'
        values: '20x40'
      - series: 'gaia_subsystem_slots{subsystem="browser"}'
        values: '20x40'
      - series: 'gaia_subsystem_ready_jobs{subsystem="browser"}'
        values: '0x4 9x35'
      - series: 'gaia_subsystem_running_jobs{subsystem="shop"}'
        values: '20x40'
      - series: 'gaia_subsystem_slots{subsystem="shop"}'
        values: '20x40'
      - series: 'gaia_subsystem_ready_jobs{subsystem="shop"}'
        values: '9x40'
    alert_rule_test:
      - eval_time: 19m
        alertname: GaiaBrowserStarved
        exp_alerts: []
      - eval_time: 20m
        alertname: GaiaBrowserStarved
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Browser jobs wait for a tab"
              description: "Add browser workers. If their machines have free memory, raise browser.tabs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiabrowserstarved"
  # GaiaBrowserStarved: jobs wait in a worker
  - <<: *usual
    input_series:
      - series: 'gaia_browser_waiting{job="gaia",instance="w1"}'
        values: '5x4 6x20'
    alert_rule_test:
      - eval_time: 14m
        alertname: GaiaBrowserStarved
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaBrowserStarved
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Browser jobs wait for a tab"
              description: "Add browser workers. If their machines have free memory, raise browser.tabs."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiabrowserstarved"
  # GaiaApiPoolFull: the whole pool, or the connections to one host
  - <<: *usual
    input_series:
      - series: 'gaia_api_pool_utilisation{job="gaia",instance="w1"}'
        values: '0.95x4 1x20'
      - series: 'gaia_api_pool_utilisation{job="gaia",instance="w2"}'
        values: '0.256x25'
      - series: 'gaia_api_waiting{job="gaia",instance="w2"}'
        values: '0x4 9x20'
    alert_rule_test:
      - eval_time: 14m
        alertname: GaiaApiPoolFull
        exp_alerts: []
      - eval_time: 15m
        alertname: GaiaApiPoolFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: w1}
            exp_annotations:
              summary: "The HTTP connections of w1 are in use, in total or for one host"
              description: "Check whether the host is slow. If it can take more calls, raise api.connections or api.connections_per_host."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaapipoolfull"
          - exp_labels: {severity: warning, instance: w2}
            exp_annotations:
              summary: "The HTTP connections of w2 are in use, in total or for one host"
              description: "Check whether the host is slow. If it can take more calls, raise api.connections or api.connections_per_host."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiaapipoolfull"
  # GaiaDatabaseWaiting: not for short bursts
  - <<: *usual
    input_series:
      - series: 'gaia_database_waiting{job="gaia",instance="w1"}'
        values: '0x4 2x20'
      - series: 'gaia_database_waiting{job="gaia",instance="bursts"}'
        values: '0x4 90 0x2 90 0x2 90 0x2 0'
    alert_rule_test:
      - eval_time: 11m
        alertname: GaiaDatabaseWaiting
        exp_alerts: []
      - eval_time: 12m
        alertname: GaiaDatabaseWaiting
        exp_alerts:
          - exp_labels: {severity: warning, instance: w1}
            exp_annotations:
              summary: "Calls of w1 wait for a connection to the database most of the time"
              description: "Check first whether statements are slow. If they are not, raise database.pool_size."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiadatabasewaiting"
  # GaiaSessionsHigh
  - <<: *usual
    input_series:
      - series: 'gaia_fleet_database_sessions'
        values: '80x4 81x20'
      - series: 'gaia_fleet_database_sessions_max'
        values: '100x25'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaSessionsHigh
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaSessionsHigh
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "81% of the database server's connections are in use"
              description: "pg_stat_activity shows who has them. Lower database.pool_size, or raise max_connections."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiasessionshigh"
  # GaiaWebFull
  - <<: *usual
    input_series:
      - series: 'gaia_web_utilisation{job="gaia",instance="web",bound="waits"}'
        values: '0.8x4 0.81x20'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaWebFull
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaWebFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: web, bound: waits}
            exp_annotations:
              summary: "web is close to its bound for waits"
              description: "It will soon refuse requests. Start another gaia web, or raise the bound."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiawebfull"
  # GaiaGatewayFull
  - <<: *usual
    input_series:
      - series: 'haproxy_frontend_current_sessions{instance="g1",proxy="gateway"}'
        values: '800x4 810x20'
      - series: 'haproxy_frontend_limit_sessions{instance="g1",proxy="gateway"}'
        values: '1000x25'
    alert_rule_test:
      - eval_time: 9m
        alertname: GaiaGatewayFull
        exp_alerts: []
      - eval_time: 10m
        alertname: GaiaGatewayFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: g1}
            exp_annotations:
              summary: "The gateway g1 uses 81% of its connections"
              description: "Start another gateway, or raise gateway.connections."
              runbook_url: "https://example.org/docs/how-to/monitoring.md#gaiagatewayfull"
