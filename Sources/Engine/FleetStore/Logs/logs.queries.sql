-- Writes and reads the logs of jobs; `AttemptLog` sets their size limits. We delete a log with its job, or when we erase a person from it.

-- name: logLimits :count
-- Run this first in a transaction that writes logs. Jobs wait for that transaction before they store their outcomes, so we set short
-- timeouts. We also commit without waiting for the disk: the next outcome's commit makes the logs durable too.
select set_config('lock_timeout', '1s', true), set_config('statement_timeout', '3s', true), set_config('synchronous_commit', 'off', true);

-- name: logLock :count
-- Lets only one transaction at a time write the logs of a worker. We do not lock the jobs, because an application's open transaction
-- could then hold up their logs. The bytes of the lock class spell "GAIO".
select pg_advisory_xact_lock(1195460943, (@worker::int8 % 2147483647)::int4)::text;

-- name: logWrite :count
-- Stores new log lines of the jobs that this worker and epoch still own. To bound a log, we keep only the first and last lines of the
-- current attempt. When a new attempt begins to log, we treat all earlier attempts as one log, and keep only its first and last lines.
-- For each job, @lines has its lines as JSON, and @continues says whether their numbers count from the last stored line.
with claims as materialized (
    -- `stored` is the last line that this claim has stored, and `earlier` the number of lines of all earlier claims.
    select given.subsystem, given.key, given.token, given.lines, job.attempt, job.claimed_at, own.stored, own.shift,
        greatest(own.stored, own.shift + given.highest) as highest, coalesce(latest.number, 0) - own.stored as earlier
    from unnest(@subsystems::text[], @keys::text[], @tokens::int8[], @lines::text[], @highest_numbers::int8[], @continues::bool[])
        as given (subsystem, key, token, lines, highest, continues)
    cross join lateral (
        select attempt, claimed_at from gaia.job
        where subsystem = given.subsystem and key = given.key and token = given.token and state = 'running'
          and worker = @worker and epoch = @epoch and not gaia.is_erased(job)
        limit 1
    ) job
    left join lateral (
        select number, case when token = given.token then line end as line
        from gaia.job_log where key = given.key and subsystem = given.subsystem order by number desc limit 1
    ) latest on true
    cross join lateral (
        select coalesce(latest.line, 0) as stored, case when continues then coalesce(latest.line, 0) else 0 end as shift) own
), middles (subsystem, key, after, through) as (
    select subsystem, key, earlier + greatest(@first_lines::int4, stored - @last_lines::int4), earlier + highest - @last_lines
    from claims where stored > @first_lines
    union all
    select subsystem, key,
        (select number from gaia.job_log where key = claims.key and subsystem = claims.subsystem
            order by number offset @earlier_first_lines::int4 - 1 limit 1),
        (select number from gaia.job_log where key = claims.key and subsystem = claims.subsystem
            order by number desc offset @earlier_last_lines::int4 limit 1)
    from claims where stored = 0 and earlier > @earlier_first_lines + @earlier_last_lines
), deleted as (
    delete from gaia.job_log
    where ctid = any (array(
        select unnest(array(
            select ctid from gaia.job_log
            where key = middles.key and subsystem = middles.subsystem and number > after and number <= through))
        from middles))
)
insert into gaia.job_log (subsystem, key, number, token, line, at, attempt, level, text)
select subsystem, key, earlier + shift + line.n, token, shift + line.n,
    -- The worker's clock can be wrong, but the line was logged between the claim and now.
    least(greatest(to_timestamp(line.ms / 1000.0), claimed_at), now()), attempt, line.level, line.text
from claims, json_to_recordset(lines::json) as line (n int8, ms int8, level text, text text)
where shift + line.n > stored and (shift + line.n <= @first_lines or shift + line.n > highest - @last_lines)
on conflict do nothing;
