-- Live pull workers, for operators.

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

-- name: sessionStates
select id, status from gaia.live_pull_worker;

-- name: sessionQuestion
-- What the worker of a job has asked a person, while it waits for the answer.
-- $1 subsystem, $2 key
select q.question
from gaia.job j join gaia.pull_worker q on q.worker = j.worker
where j.subsystem = $1 and j.key = $2 and q.question is not null and q.answer is null;
