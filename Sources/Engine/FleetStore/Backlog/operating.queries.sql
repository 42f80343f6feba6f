-- How operators see and change the backlog of a subsystem.

-- name: weightSet
-- The weight 1 needs no row. Returns false if the subsystem has too many.
-- $1 subsystem, $2 subject, $3 weight, $4 the most weights of a subsystem
with removed as (
    delete from gaia.subject_weight where subject = $2 and subsystem = $1 and $3::float8 = 1
), stored as (
    insert into gaia.subject_weight (subsystem, subject, weight)
    select $1, $2, $3
    where $3 <> 1 and (select count(*) from gaia.subject_weight where subsystem = $1 and subject <> $2) < $4::int8
    on conflict (subject, subsystem) do update set weight = excluded.weight
    returning 1
)
select $3 = 1 or exists (select from stored);

-- name: weightList
-- $1 subsystem, $2 at most
select subject, weight from gaia.subject_weight where subsystem = $1 order by subject limit $2;

-- name: skipBlocked
-- $1 subsystem, $2 key
select gaia.skip_blocked($1, $2);

-- name: backlogOverview
-- One row for each subsystem that is fair, or has used its backlog. No count reads more than $1 rows. Each scan has the order of
-- its index, so that no plan reads the rows of another subsystem.
-- $1 the most to count
select s.name, s.mode, s.is_remote, s.has_own_choice, ready.startable,
    least($1::int8, ready.jobs
        + (select count(*) from (
            select from gaia.backlog where subsystem = s.name and state in ('new', 'behind') order by group_name limit $1) b)
        + (select count(*) from (
            select from gaia.backlog where subsystem = s.name and state = 'away' and not_before is not null
            order by not_before limit $1) b)
        + (select count(*) from (
            select from gaia.limit_wait w
            cross join lateral (
                select from gaia.backlog where limit_name = w.name and subsystem = s.name and state = 'limited'
                order by priority limit $1) b
            where w.subsystem = s.name
            limit $1) b)) as waiting,
    (select count(*) from (
        select from gaia.backlog where subsystem = s.name and taken_at is not null order by subject limit $1) b) as running,
    coalesce(greatest(0, date_part('epoch', now() - least(ready.since, oldest.since))), 0) as oldest_seconds,
    (select count(*) from (
        select from gaia.backlog where subsystem = s.name and state = 'blocked' order by position limit $1) b) as blocked_groups,
    (select key from gaia.backlog where subsystem = s.name and state = 'blocked' order by position limit 1) as blocking_key,
    (select count(*) from gaia.worker w
        where w.state <> 'gone' and w.lease_until > now() and w.mode <> 'intake' and s.name = any (w.subsystems)) as workers,
    -- Each has a job that has waited for some time, because its workers may be starting.
    array(
        select t from gaia.open_types(s.name) t
        where not exists (select from gaia.pause where scope in ('*', s.name, t)) and not gaia.is_served(t) and exists (
            select from (
                select * from gaia.lane where subsystem = s.name and type = t and head is not null and opens_at is null
                order by priority desc, pass, head limit 100
            ) l
            where now() - interval '10 seconds' > (
                select since from gaia.backlog
                where subsystem = s.name and subject = l.subject and priority = l.priority and type = l.type and state = 'ready'
                  and turn >= l.head
                order by turn limit 1))
        limit 100) as unserved_types
from gaia.subsystem s
cross join lateral (
    select count(*) as jobs, count(*) filter (where can_start) as startable, min(since) filter (where can_start) as since
    from (
        select since,
            not exists (select from gaia.pause where scope in ('*', s.name)) and type not in (select scope from gaia.pause)
            and subject not in (
                select subject from gaia.lane where subsystem = s.name and opens_at is not null order by opens_at limit 10000) as can_start
        from gaia.backlog where subsystem = s.name and state = 'ready' order by subject, priority, type, turn limit $1
    ) b
) ready
-- If there are more jobs than were counted, the lanes lead to the oldest.
cross join lateral (
    select min(b.since) as since
    from (
        select * from (
            select subject, priority, type, head from gaia.lane
            where ready.jobs = $1 and subsystem = s.name and head is not null and opens_at is null
            order by type, priority desc, pass limit $1
        ) l
        where not exists (select from gaia.pause where scope in ('*', s.name)) and type not in (select scope from gaia.pause)
        order by head limit 10
    ) l
    cross join lateral (
        select since from gaia.backlog
        where subsystem = s.name and subject = l.subject and priority = l.priority and type = l.type and state = 'ready' and turn >= l.head
        order by turn limit 1
    ) b
) oldest
where s.mode = 'fair' or exists (select from gaia.backlog_clock where subsystem = s.name)
order by s.name;

-- name: backlogSubjects
-- The subjects with the most jobs. To count the jobs of all subjects would read the whole backlog. So the candidates are those that
-- have the oldest lanes, the most running jobs, or the most jobs in a sample.
-- $1 subsystem, $2 only this subject or null, $3 subjects at most, $4 the most to count
with sample as materialized (
    select subject, count(*) filter (where state = 'taken') as running, count(*) filter (where state = 'ready') as ready,
        count(*) filter (where state not in ('taken', 'ready')) as held, min(since) filter (where state <> 'taken') as since
    from (
        (select subject, state, since from gaia.backlog where subsystem = $1::text and state = 'ready' order by subject limit $4::int8)
        union all
        (select subject, state, since from gaia.backlog where subsystem = $1 and taken_at is not null order by subject limit $4)
        union all
        (select subject, state, since from gaia.backlog where subsystem = $1 and state in ('new', 'behind') order by group_name limit $4)
        union all
        (select subject, state, since from gaia.backlog where subsystem = $1 and state = 'away' and not_before is not null
            order by not_before limit $4)
        union all
        (select b.* from gaia.limit_wait w
            cross join lateral (
                select subject, state, since from gaia.backlog where limit_name = w.name and subsystem = $1 and state = 'limited'
                order by priority limit $4) b
            where w.subsystem = $1 limit $4)
    ) b
    group by subject
), candidate as (
    select $2::text as subject where $2 is not null
    union
    (select subject from sample where $2 is null order by ready + held desc limit $3::int8)
    union
    (select subject from sample where $2 is null and running > 0 order by running desc limit $3)
    union
    (select subject from (
        (select subject, head from gaia.lane where subsystem = $1 and head is not null and opens_at is null order by type limit 20 * $4)
        union all
        (select subject, head from gaia.lane where subsystem = $1 and opens_at is not null order by opens_at limit $4)
    ) l where $2 is null order by head limit $3)
)
select *
from (
    select c.subject, least($4, r.jobs + coalesce(s.held, 0)) as waiting, coalesce(s.running, 0) as running,
        gaia.weight_of($1, c.subject) as weight,
        coalesce(greatest(0, date_part('epoch', now() - least(r.since, s.since))), 0) as oldest_seconds
    from candidate c
    left join sample s using (subject)
    cross join lateral (
        select count(*) as jobs, min(since) as since
        from (
            select since from gaia.backlog where subsystem = $1 and subject = c.subject and state = 'ready'
            order by priority, type, turn limit $4
        ) b
    ) r
) s
where waiting + running > 0 or $2 is not null
order by waiting + running desc, subject
limit $3;

-- name: backlogBlocked
-- The blocked groups, the oldest first.
-- $1 subsystem, $2 at most, $3 the most to count
select b.group_name, b.key, j.state, j.token, j.finished_at,
    (select count(*) from (
        select from gaia.backlog where subsystem = $1 and group_name = b.group_name and state in ('new', 'behind')
        order by position limit $3) w) as waiting
from (select * from gaia.backlog where subsystem = $1::text and state = 'blocked' order by position limit $2) b
cross join lateral (select * from gaia.job where subsystem = b.subsystem and key = b.key and finished_at is not null offset 0) j
order by b.position;

-- name: backlogPlace
-- Where a job stands in the backlog.
-- $1 subsystem, $2 key, $3 the most to count
select b.state, b.group_name, b.subject <> '' as has_subject, s.has_own_choice,
    case when b.not_before > now() then b.not_before end as not_before,
    (select debounce is not null and claimed_at is null from gaia.job where subsystem = b.subsystem and key = b.key) as is_debounced,
    (select name from gaia.worker where id = b.worker) as worker,
    case when b.state in ('new', 'behind') then (first.state not in ('new', 'behind'))::int + (select count(*) from (
            select from gaia.backlog
            where subsystem = b.subsystem and group_name = b.group_name and state in ('new', 'behind') and position < b.position
            order by position limit $3::int8) a)
        when b.state = 'ready' then (select count(*) from (
            select from gaia.backlog
            where subsystem = b.subsystem and subject = b.subject and priority = b.priority and type = b.type and state = 'ready'
              and turn < b.turn
            order by turn limit $3) a)
        else 0 end as ahead,
    (select count(*) from (
        select from gaia.backlog
        where b.state = 'blocked' and subsystem = b.subsystem and group_name = b.group_name and state in ('new', 'behind')
        order by position limit $3) a) as behind,
    first.key as first_key,
    case when b.state = 'replaced' then coalesce(b.replaced_by, (
        select key from gaia.backlog where group_name = b.group_name and subsystem = b.subsystem and is_replaceable and turn = b.turn
        limit 1), case when first.turn = b.turn then first.key end) end as replacing_key,
    case b.state when 'limited' then b.limit_name when 'ready' then (
        select gaia.limit_name(b.subsystem, type, subject)
        from (values (null, null), (b.type, null), (null, b.subject)) as scope (type, subject)
        where (select room from gaia.limit_room(b.subsystem, type, subject)) = 0
        limit 1) end as limit_name,
    gaia.is_served(b.type) as is_served,
    (select count(*) from (
        select from gaia.backlog where b.state = 'ready' and subsystem = b.subsystem and subject = b.subject and state = 'ready'
        order by priority limit $3) a) as subject_waiting,
    running.subject_running, running.running, gaia.weight_of(b.subsystem, b.subject) as weight,
    coalesce(lanes.has_higher, false) as has_higher, coalesce(lanes.has_others, false) as has_others
from gaia.backlog b
left join gaia.subsystem s on s.name = b.subsystem
left join lateral (
    (select key, state, turn from gaia.backlog
        where group_name = b.group_name and subsystem = b.subsystem and state not in ('new', 'behind', 'replaced'))
    union all
    (select key, state, turn from gaia.backlog
        where subsystem = b.subsystem and group_name = b.group_name and state in ('new', 'behind') order by position limit 1)
    limit 1
) first on true
cross join lateral (
    select count(*) as running, count(*) filter (where subject = b.subject) as subject_running
    from (select subject from gaia.backlog where subsystem = b.subsystem and taken_at is not null order by subject limit $3) t
) running
cross join lateral (
    select bool_or(l.priority > b.priority) as has_higher, bool_or(l.priority = b.priority and l.subject <> b.subject) as has_others
    from gaia.open_types(b.subsystem) t
    cross join lateral (
        select priority, subject from gaia.lane
        where subsystem = b.subsystem and type = t and head is not null and opens_at is null order by priority desc limit 2
    ) l
    where b.state = 'ready' and not exists (select from gaia.pause where scope = t) and gaia.is_served(t)
) lanes
where b.subsystem = $1 and b.key = $2;

-- name: measureDemand
-- No row if the subsystem's jobs wait in a broker that does not answer.
-- $1 subsystem, $2 messages and $3 consumers of its queue, or null; $4 the most to count
select d.*
from (select s from gaia.subsystem s where name = $1 and ($2::int8 is not null or gaia.uses_backlog(name)) offset 0) known,
    gaia.measure_demand(known.s, $2, $3::int8, $4::int4) d;
