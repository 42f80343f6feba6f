-- Sessions and their lessons.

-- name: sessionList
-- Live pull workers with their jobs, each as a `SessionRecord`.
-- $1 only this name, $2 only sessions, and only their tasks; $3 at most
select json_strip_nulls(json_build_object(
    'name', w.name, 'kind', p.kind, 'host', w.host, 'status', l.status, 'subsystems', w.subsystems, 'slots', w.slots,
    'capabilities', p.capabilities, 'question', p.question, 'answer', p.answer,
    'lesson', (select lesson from gaia.preference where worker = w.id and starts is null),
    'zone', (select min(zone) from gaia.preference where worker = w.id),
    'hours', array(
        select json_build_object('lesson', lesson, 'from', to_char(starts, 'HH24:MI'), 'to', to_char(ends, 'HH24:MI'))
        from gaia.preference where worker = w.id and starts is not null order by starts),
    'busy_for_ms', case when p.busy_until > now() then (extract(epoch from p.busy_until - now()) * 1000)::int8 end,
    'lease_ms', (extract(epoch from w.lease_until - now()) * 1000)::int8,
    'jobs', array(
        select json_build_object(
            'id', c.subsystem || '/' || c.key, 'title', t.title, 'lesson', t.lesson, 'paths', c.paths, 'attempt', j.attempt,
            'running_ms', (extract(epoch from now() - j.claimed_at) * 1000)::int8,
            'fraction', j.progress -> 'fraction', 'note', j.progress -> 'note')
        from gaia.pull_claim c
        cross join lateral (select * from gaia.job where subsystem = c.subsystem and key = c.key offset 0) j
        left join gaia.task t on c.subsystem = 'session' and t.key = c.key
        where c.worker = w.id and c.epoch = w.epoch and (c.subsystem = 'session' or not $2)
        order by j.claimed_at)))::text
from gaia.live_pull_worker l
cross join lateral (select * from gaia.worker where id = l.id offset 0) w
cross join lateral (select * from gaia.pull_worker where worker = l.id offset 0) p
where l.name = coalesce($1::text, l.name) and ('session' = any (l.subsystems) or not $2)
order by w.name
limit $3;

-- name: sessionDrain
-- The worker gets no more jobs. It learns this from its next claim or renewal.
-- $1 name
with drained as (
    update gaia.worker set state = 'draining' where name = $1 and mode = 'remote' and state <> 'gone' returning id
)
update gaia.pull_worker set drained = true where worker = (select id from drained);

-- name: sessionAnswer
-- Answers the question of a session. It gets the answer with its next renewal.
-- $1 name, $2 answer, $3 the SHA-256 of the question that the operator saw, or null
update gaia.pull_worker set answer = $2
where worker = (select id from gaia.live_pull_worker where name = $1) and question is not null
  and ($3::text is null or $3 = encode(sha256(convert_to(question, 'UTF8')), 'hex'));

-- name: lessonPut
-- Creates, opens or closes a lesson. Null keeps a value.
-- $1 name, $2 title, $3 closed
insert into gaia.lesson as l (name, title, closed) values ($1, coalesce($2::text, ''), coalesce($3::bool, false))
on conflict (name) do update set title = coalesce($2::text, l.title), closed = coalesce($3::bool, l.closed)
returning closed;

-- name: lessonList
-- Lessons with the number of their tasks in each stage.
-- $1 only this name
with counts as (
    select lesson as name, count(*) filter (where stage = 'done') as done, count(*) filter (where stage = 'running') as running,
        count(*) filter (where stage = 'waiting') as waiting, count(*) filter (where stage = 'stuck') as stuck,
        count(*) filter (where stage = 'failed') as failed, count(*) filter (where stage = 'cancelled') as cancelled
    from gaia.task_stage
    where lesson = coalesce($1::text, lesson)
    group by lesson
)
select n.name, coalesce(l.title, '') as title, coalesce(l.closed, false) as closed, c.done, c.running, c.waiting, c.stuck, c.failed,
    c.cancelled
from (select name from counts union select name from gaia.lesson where name = coalesce($1::text, name)) n
left join gaia.lesson l using (name)
left join counts c using (name)
order by n.name;

-- name: lessonTasks
-- The tasks of a lesson that are not done or cancelled. Those that need a person come first.
-- $1 name, $2 at most, $3 only those that can be cancelled
select key, title, stage, detail
from gaia.task_stage
where lesson = $1 and stage not in ('done', 'cancelled') and not ($3 and (has_ended or is_cancelling))
order by array_position('{stuck,failed,running,waiting}', stage), priority desc, key
limit $2;
