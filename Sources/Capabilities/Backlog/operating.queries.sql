-- How operators see and change the backlog of a subsystem.

-- name: weightSet :one
-- Sets a subject's weight. The default weight of 1 is not stored. Returns false if the subsystem has too many weights.
with removed as (
    delete from gaia.subject_weight where subject = @subject and subsystem = @subsystem and @weight::float8 = 1
), stored as (
    insert into gaia.subject_weight (subsystem, subject, weight)
    select @subsystem, @subject, @weight
    where @weight <> 1
      and (select count(*) from gaia.subject_weight where subsystem = @subsystem and subject <> @subject) < @weights_max::int8
    on conflict (subject, subsystem) do update set weight = excluded.weight
    returning 1
)
select @weight = 1 or exists (select from stored);

-- name: weightList :many
-- returns: SubjectWeight
select subject, weight from gaia.subject_weight where subsystem = @subsystem order by subject limit @limit;

-- name: skipBlocked :one
select gaia.skip_blocked(@subsystem, @key);

-- name: backlogOverview :many
-- returns: BacklogRecord
-- Summarizes the backlog of each subsystem that is in the mode 'fair' or has used its backlog. Each subquery sorts like its index, so that
-- PostgreSQL uses that index and reads no rows of other subsystems.
-- Each count stops at @count_max.
select name, mode, is_remote, chooser, ready.startable,
    least(@count_max::int8, ready.jobs + (select count(*) from gaia.unready_jobs(name, @count_max))) as waiting,
    (select count(*) from gaia.taken_jobs(name, @count_max)) as running,
    coalesce(greatest(0, date_part('epoch', now() - least(ready.since, oldest.since))), 0) as oldest_seconds,
    (select count(*) from gaia.blocked_jobs(name, @count_max)) as blocked_groups,
    (select count(*) from gaia.worker
        where state <> 'gone' and lease_until > now() and worker.mode <> 'intake' and subsystem.name = any (subsystems)) as workers,
    -- List the types that have ready jobs but no worker. A worker may still be starting, so a job of the type must have waited for 10 s.
    array(
        select type from gaia.open_types(name) as open (type)
        where not exists (select from gaia.pause where scope in ('*', name, type)) and not gaia.is_served(type) and exists (
            select from gaia.best_lanes(name, open.type, 100) lane,
                gaia.lane_jobs(name, subject, priority, lane.type, roots, head, 1) entry
            where entry.since < now() - interval '10 seconds')
        limit 100) as unserved_types,
    -- List the roots and resources of the jobs that all workers leave to the others.
    array(
        select distinct unnest(gaia.unserved_needs(type, roots))
        from (
            select distinct type, roots
            from (select * from gaia.lane where subsystem = name and head is not null and roots <> '{}' limit 1000) lane,
                gaia.lane_jobs(name, subject, priority, type, roots, head, 1)
            -- Keeps the planner from moving the costly check below into this subquery, where it would run for each lane.
            offset 0
        ) needed
        where gaia.is_served(type) and not gaia.is_served(type, roots)
        order by 1) as unserved_roots
from gaia.subsystem
cross join lateral (
    select count(*) as jobs, count(*) filter (where can_start) as startable, min(since) filter (where can_start) as since
    from (
        select since, not exists (select from gaia.pause where scope in ('*', name)) and type not in (select scope from gaia.pause)
            and subject not in (
                select subject from gaia.lane where subsystem = name and opens_at is not null order by opens_at limit 10000) as can_start
        from gaia.backlog where subsystem collate "C" = name and state = 'ready'
        order by subject, priority, type, roots, turn limit @count_max
    ) entry
) ready
-- If the count above stopped at @count_max, it may have missed the oldest job. So we also look at the first jobs of the lanes
-- (per-subject queues).
cross join lateral (
    select min(entry.since) as since
    from (
        select * from (
            select subject, priority, type, roots, head from gaia.lane
            where ready.jobs = @count_max and subsystem = name and head is not null and opens_at is null
            order by type, generation desc, priority desc, pass limit @count_max
        ) lane
        where not exists (select from gaia.pause where scope in ('*', name)) and type not in (select scope from gaia.pause)
        order by head limit 10
    ) lane, gaia.lane_jobs(name, subject, priority, type, roots, head, 1) entry
) oldest
where mode = 'fair' or exists (select from gaia.backlog_clock where subsystem = name)
order by name;

-- name: backlogSubjects :many
-- returns: SubjectBacklog
-- null: @subject
-- Lists the subjects with the most jobs. An exact answer would read the whole backlog. So we count only likely subjects: those with the
-- oldest ready jobs, and those with the most running or waiting jobs in a sample.
-- @subject: null for all. Each count stops at @count_max.
with sample as materialized (
    select subject, count(*) filter (where state = 'taken') as running, count(*) filter (where state = 'ready') as ready,
        count(*) filter (where state not in ('taken', 'ready')) as held, min(since) filter (where state <> 'taken') as since
    from (
        (select subject, state, since from gaia.backlog where subsystem collate "C" = @subsystem::text and state = 'ready'
            order by subject limit @count_max::int8)
        union all
        select subject, state, since from gaia.taken_jobs(@subsystem, @count_max)
        union all
        select subject, state, since from gaia.unready_jobs(@subsystem, @count_max)
    ) entry
    group by subject
), candidate as (
    select @subject::text as subject where @subject is not null
    union
    (select subject from sample where @subject is null order by ready + held desc limit @limit::int8)
    union
    (select subject from sample where @subject is null and running > 0 order by running desc limit @limit)
    union
    (select subject from (
        (select subject, head from gaia.lane where subsystem = @subsystem and head is not null and opens_at is null
            order by type limit 20 * @count_max)
        union all
        (select subject, head from gaia.lane where subsystem = @subsystem and opens_at is not null order by opens_at limit @count_max)
    ) lane where @subject is null order by head limit @limit)
)
select *
from (
    select subject, least(@count_max, counted.jobs + coalesce(sample.held, 0)) as waiting, coalesce(sample.running, 0) as running,
        gaia.weight_of(@subsystem, subject) as weight,
        coalesce(greatest(0, date_part('epoch', now() - least(counted.since, sample.since))), 0) as oldest_seconds
    from candidate
    left join sample using (subject)
    cross join lateral (
        select count(*) as jobs, min(since) as since
        from (
            select since from gaia.backlog where subsystem collate "C" = @subsystem and subject = candidate.subject and state = 'ready'
            order by priority, type, roots, turn limit @count_max) entry
    ) counted
) listed
where waiting + running > 0 or @subject is not null
order by waiting + running desc, subject
limit @limit;

-- name: backlogBlocked :many
-- returns: BlockedGroup
-- null: group
-- Lists the groups that a failed job blocks, the oldest first.
-- We stop counting a group's waiting jobs at @count_max.
select entry.group_name as group, entry.key, job.state, job.token, job.finished_at as since,
    (select count(*) from gaia.waiting_in_group(@subsystem, entry.group_name, @count_max)) as waiting
from gaia.blocked_jobs(@subsystem, @limit) entry, gaia.job_by_key(entry.subsystem, entry.key) job
where job.finished_at is not null
order by entry.position;

-- name: backlogPlace :optional
-- returns: BacklogPlace
-- null: group, not_before, worker, first_key, replacing_key, limit
-- Returns what a job in the backlog waits for, and how many jobs are ahead of it.
-- Each count stops at @count_max.
select entry.state, entry.group_name as group, entry.subject <> '' as has_subject,
    case when entry.not_before > now() then entry.not_before end as not_before,
    (select debounce is not null and claimed_at is null from gaia.job_by_key(@subsystem, @key), gaia.job_order_of(@subsystem, @key))
        is true as is_debounced,
    (select name from gaia.worker where id = entry.worker) as worker,
    case when entry.state in ('new', 'behind') then (first.state not in ('new', 'behind'))::int
            + (select count(*) from gaia.waiting_in_group(@subsystem, entry.group_name, @count_max) where position < entry.position)
        when entry.state = 'ready' then (
            select count(*) from gaia.lane_jobs(@subsystem, entry.subject, entry.priority, entry.type, entry.roots, 0, @count_max)
            where turn < entry.turn)
        else 0 end as ahead,
    (select count(*) from gaia.waiting_in_group(@subsystem, entry.group_name, @count_max) where entry.state = 'blocked') as behind,
    first.key as first_key,
    case when entry.state = 'replaced' then coalesce(entry.replaced_by,
        (select key from gaia.backlog where group_name = entry.group_name and subsystem = @subsystem and is_replaceable
            and turn = entry.turn limit 1),
        case when first.turn = entry.turn then first.key end) end as replacing_key,
    case entry.state when 'limited' then entry.limit_name when 'ready' then (
        select gaia.limit_name(@subsystem, type, subject)
        from (values (null, null), (entry.type, null), (null, entry.subject)) as scope (type, subject)
        where (select room from gaia.limit_room(@subsystem, type, subject)) = 0
        limit 1) end as limit,
    gaia.is_served(entry.type) as is_served, gaia.unserved_needs(entry.type, entry.roots) as roots,
    gaia.is_served(entry.type, entry.roots) as has_roots,
    (select count(*) from (
        select from gaia.backlog
        where entry.state = 'ready' and subsystem collate "C" = @subsystem and subject = entry.subject and state = 'ready'
        order by priority limit @count_max) ready) as subject_waiting,
    taken.subject_running, taken.running, gaia.weight_of(@subsystem, entry.subject) as weight,
    coalesce(lanes.has_higher, false) as has_higher, coalesce(lanes.has_others, false) as has_others
from gaia.backlog_by_key(@subsystem, @key) entry
left join lateral (
    select key, state, turn from gaia.first_in_group(@subsystem, entry.group_name)
    union all
    select key, state, turn from gaia.waiting_in_group(@subsystem, entry.group_name, 1)
    limit 1
) first on true
cross join lateral (
    select count(*) as running, count(*) filter (where subject = entry.subject) as subject_running
    from gaia.taken_jobs(@subsystem, @count_max)
) taken
cross join lateral (
    select bool_or(priority > entry.priority) as has_higher, bool_or(priority = entry.priority and subject <> entry.subject) as has_others
    from gaia.open_types(@subsystem) as open (type), gaia.best_lanes(@subsystem, open.type, 2)
    where entry.state = 'ready' and not exists (select from gaia.pause where scope = open.type)
      and gaia.is_served(open.type, best_lanes.roots)
) lanes;

-- name: limitList :many
-- returns: LimitRecord
-- null: rate, burst, concurrency, warning, closed_until, reason
-- Lists, for `gaia limit list`, every name that has a rule, is closed, is in use, or has jobs waiting for it.
with permit as (
    select name, sum(held) filter (where gaia.epoch_lives(worker, epoch)) as held,
        sum(greatest(0, wanted - held)) filter (where gaia.epoch_lives(worker, epoch)) as short
    from gaia.limit_permit
    group by name
), bucket as (
    select name, rule, gaia.bucket_recent(recent, at, now()) / 10 as used from gaia.limit_bucket
), running as (
    -- Counts the running backlog jobs for each subsystem, type and subject limit.
    select applied.name, count(*) as held
    from gaia.backlog entry, gaia.limits_of_job(entry.subsystem, entry.type, entry.subject) applied
    where entry.taken_at is not null
    group by applied.name
), known as (
    select name from gaia.limit_rule
    union select name from permit
    union select name from bucket where used > 0.001 and exists (select from gaia.limit_rule where limit_rule.name = bucket.rule)
    union select name from gaia.limit_closed where until > clock_timestamp()
    union select name from gaia.limit_wait where exists (select from gaia.backlog where limit_name = limit_wait.name and state = 'limited')
    union select name from running where exists (select from gaia.limit_rule where name = any (gaia.limit_patterns(running.name)))
)
select listed.name, rule.rate, rule.burst, rule.concurrency, coalesce(permit.held, running.held, 0)::int8 as held,
    coalesce(permit.short, 0)::int8 as short, coalesce(bucket.used, 0)::float8 as used,
    case when closed.until > clock_timestamp() then closed.until end as closed_until,
    case when closed.until > clock_timestamp() then closed.reason end as reason,
    (select count(*) from (
        select from gaia.backlog where limit_name = listed.name and state = 'limited'
        union all
        select from gaia.backlog
        where listed.name ~ '^(subsystem|type)\.[^*]*$' and subsystem collate "C" = split_part(listed.name, '.', 2) and state = 'ready'
          and (listed.name like 'subsystem.%' or type = substr(listed.name, 6))
        union all
        select from gaia.backlog
        where listed.name like 'subject.%' and subsystem collate "C" = split_part(listed.name, '.', 2) and state = 'ready'
          and subject = substring(listed.name from '^subject\.[^.]*\.(.+)$')
        limit 100000) entry) as waiting,
    case when rule.name is not null then gaia.limit_warning(rule.*) end as warning
from (
    select name from known order by not exists (select from gaia.limit_rule where limit_rule.name = known.name), name limit @limit) listed
left join running on running.name = listed.name
left join gaia.limit_rule rule on rule.name = listed.name
left join permit on permit.name = listed.name
left join bucket on bucket.name = listed.name
left join gaia.limit_closed closed on closed.name = listed.name
order by rule.name is null, listed.name;
