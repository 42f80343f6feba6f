-- Adds what a process has counted to the history: see history.functions.sql.

-- name: addHistory :count
-- Stores the counts that a process reports. We ignore a report whose number is not above the process's last one, so none counts twice.
-- @sender: the id of the process. @report: the number of the report.
with sender as (
    insert into gaia.history_sender (id, report) values (@sender, @report)
    on conflict (id) do update set report = excluded.report, at = now() where history_sender.report < excluded.report
    returning 1
)
insert into gaia.history_entry (
    at, type, succeeded, retried, discarded, cancelled, indeterminate, waits, wait_s, wait_buckets, runs, run_s, run_buckets)
select now() - gaia.from_ms(age_ms), type, succeeded, retried, discarded, cancelled, indeterminate,
    waits, wait_s, wait_buckets::int8[], runs, run_s, run_buckets::int8[]
from unnest(
    @types::text[], @ages_ms::int8[], @succeeded::int8[], @retried::int8[], @discarded::int8[],
    @cancelled::int8[], @indeterminate::int8[], @waits::int8[], @wait_seconds::float8[], @wait_buckets::text[],
    @runs::int8[], @run_seconds::float8[], @run_buckets::text[]
) as entry (type, age_ms, succeeded, retried, discarded, cancelled, indeterminate, waits, wait_s, wait_buckets, runs, run_s, run_buckets)
where exists (select from sender);
