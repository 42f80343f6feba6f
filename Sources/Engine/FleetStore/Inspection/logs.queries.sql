-- The logs of jobs. `AttemptLog` has the bounds. A log is deleted with its job, and when a person is erased from the job.

-- name: logLimits
-- Begins a transaction that writes logs. Outcomes wait for it, so it gives up early. The next outcome makes it durable.
select set_config('lock_timeout', '1s', true), set_config('statement_timeout', '3s', true), set_config('synchronous_commit', 'off', true);

-- name: logLock
-- One write of a worker at a time. Jobs are not locked, so an application's open transaction cannot hold up their logs. The bytes of
-- the lock class spell "GAIO".
-- $1 worker
select pg_advisory_xact_lock(1195460943, ($1::int8 % 2147483647)::int4)::text;

-- name: logWrite
-- Stores the lines of the claims that an epoch still owns, unless it has them already. Then it deletes the middle of each attempt, and
-- with the first lines of an attempt, the middle of the earlier ones.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens, $6 lines as JSON, $7 the highest number of each, $8 whether the numbers
-- count from the last stored line, $9 and $10 the first and last lines of an attempt, $11 and $12 those of all earlier attempts
with claims as materialized (
    select c.subsystem, c.key, c.token, c.lines, j.attempt, own.stored, own.shift, greatest(own.stored, own.shift + c.highest) as highest,
        coalesce(latest.number, 0) - own.stored as earlier
    from unnest($3::text[], $4::text[], $5::int8[], $6::text[], $7::int8[], $8::bool[])
        as c (subsystem, key, token, lines, highest, continues)
    cross join lateral (
        select attempt from gaia.job j
        where subsystem = c.subsystem and key = c.key and token = c.token and state = 'running' and worker = $1 and epoch = $2
          and not gaia.is_erased(j)
        offset 0
    ) j
    left join lateral (
        select number, case when token = c.token then line end as line
        from gaia.job_log where key = c.key and subsystem = c.subsystem order by number desc limit 1
    ) latest on true
    cross join lateral (
        select coalesce(latest.line, 0) as stored, case when c.continues then coalesce(latest.line, 0) else 0 end as shift
    ) own
), middles (subsystem, key, after, through) as (
    select subsystem, key, earlier + greatest($9::int4, stored - $10::int4), earlier + highest - $10
    from claims where stored > $9
    union all
    select c.subsystem, c.key,
        (select number from gaia.job_log where key = c.key and subsystem = c.subsystem order by number offset $11::int4 - 1 limit 1),
        (select number from gaia.job_log where key = c.key and subsystem = c.subsystem order by number desc offset $12::int4 limit 1)
    from claims c where stored = 0 and earlier > $11 + $12
), deleted as (
    delete from gaia.job_log
    where ctid = any (array(
        select l.ctid from middles m, lateral (
            select ctid from gaia.job_log
            where key = m.key and subsystem = m.subsystem and number > m.after and number <= m.through offset 0) l))
)
insert into gaia.job_log (subsystem, key, number, token, line, at, attempt, level, text)
select c.subsystem, c.key, c.earlier + c.shift + l.n, c.token, c.shift + l.n, to_timestamp(l.ms / 1000.0), c.attempt, l.level, l.text
from claims c, json_to_recordset(c.lines::json) as l (n int8, ms int8, level text, text text)
where c.shift + l.n > c.stored and (c.shift + l.n <= $9 or c.shift + l.n > c.highest - $10)
on conflict do nothing;

-- name: logRead
-- The first and the last lines after a number.
-- $1 subsystem, $2 key, $3 after, $4 how many first lines, $5 how many last lines
select distinct on (number) number, token, attempt, at, level, text
from (
    (select * from gaia.job_log where key = $2 and subsystem = $1 and number > $3::int8 order by number limit $4::int4)
    union all
    (select * from gaia.job_log where key = $2 and subsystem = $1 and number > $3 order by number desc limit $5::int4)
) l
order by number;
