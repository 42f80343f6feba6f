-- Live pull workers, for operators.

-- name: sessionList
-- Live pull workers with their jobs, each as a `SessionRecord`.
-- $1 only this name, $2 only the workers and jobs of this subsystem, $3 at most
select json_strip_nulls(json_build_object(
    'name', w.name, 'kind', p.profile -> 'kind', 'host', w.host, 'status', l.status, 'subsystems', w.subsystems, 'slots', w.slots,
    'capabilities', p.profile -> 'capabilities', 'question', p.question, 'answer', p.answer, 'lesson', p.profile -> 'lesson',
    'zone', case when p.profile -> 'hours' <> '[]' then p.profile -> 'zone' end,
    'hours', array(select h from jsonb_array_elements(p.profile -> 'hours') h order by h ->> 'from'),
    'busy_for_ms', case when p.busy_until > now() then (extract(epoch from p.busy_until - now()) * 1000)::int8 end,
    'lease_ms', (extract(epoch from w.lease_until - now()) * 1000)::int8,
    'jobs', array(
        select json_build_object(
            'id', c.subsystem || '/' || c.key, 'title', d -> 'title', 'lesson', d -> 'lesson', 'paths', coalesce(d -> 'paths', '[]'),
            'attempt', c.attempt, 'running_ms', (extract(epoch from now() - c.claimed_at) * 1000)::int8,
            'fraction', c.progress -> 'fraction', 'note', c.progress -> 'note')
        from gaia.pull_claim c, gaia.pull_details(c.subsystem, c.key) d
        where c.worker = w.id and c.epoch = w.epoch and c.subsystem = coalesce($2::text, c.subsystem)
        order by c.taken_at, c.turn)))::text
from gaia.live_pull_worker l
cross join lateral (select * from gaia.worker where id = l.id offset 0) w
cross join lateral (select * from gaia.pull_worker where worker = l.id offset 0) p
where l.name = coalesce($1::text, l.name) and coalesce($2::text = any (l.subsystems), true)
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
