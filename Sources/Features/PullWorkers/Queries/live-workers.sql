-- Live pull workers, for operators.

-- name: sessionList
-- Live pull workers with their jobs, each as a `SessionRecord`.
-- $1 only this name, $2 only the workers and jobs of this subsystem, $3 at most
select json_strip_nulls(json_build_object(
    'name', name, 'kind', profile -> 'kind', 'host', host, 'status', status, 'subsystems', subsystems, 'slots', slots,
    'capabilities', profile -> 'capabilities', 'question', question, 'answer', answer, 'lesson', profile -> 'lesson',
    'zone', case when profile -> 'hours' <> '[]' then profile -> 'zone' end,
    'hours', array(select hours from jsonb_array_elements(profile -> 'hours') hours order by hours ->> 'from'),
    'busy_for_ms', case when busy_until > now() then gaia.to_ms(busy_until - now()) end,
    'lease_ms', gaia.to_ms(lease_until - now()),
    'jobs', array(
        select json_build_object(
            'id', subsystem || '/' || key, 'title', details -> 'title', 'lesson', details -> 'lesson',
            'paths', coalesce(details -> 'paths', '[]'), 'attempt', attempt, 'running_ms', gaia.to_ms(now() - claimed_at),
            'fraction', progress -> 'fraction', 'note', progress -> 'note')
        from gaia.pull_claims_of(live.id, live.epoch), gaia.pull_details(subsystem, key) details
        where subsystem = coalesce($2::text, subsystem)
        order by taken_at, turn)))::text
from gaia.live_pull_worker live
where name = coalesce($1::text, name) and coalesce($2::text = any (subsystems), true)
order by name
limit $3;

-- name: sessionDrain
-- The worker gets no more jobs. It learns this from its next claim or renewal.
-- $1 name
with drained as (
    update gaia.worker set state = 'draining' where name = $1 and mode = 'remote' and state <> 'gone' returning id
)
update gaia.pull_worker set drained = true where worker = (select id from drained);

-- name: sessionAnswer
-- Answers the question of a session. The session gets the answer with its next renewal.
-- $1 name, $2 answer, $3 the SHA-256 of the question that the operator saw, or null
update gaia.pull_worker set answer = $2
where worker = (select id from gaia.live_pull_worker where name = $1) and question is not null
  and ($3::text is null or $3 = encode(gaia.text_hash(question), 'hex'));

-- name: sessionStates
select id, status from gaia.live_pull_worker;

-- name: sessionQuestion
-- What the worker of a job has asked a person, while it waits for the answer.
-- $1 subsystem, $2 key
select question from gaia.pull_worker
where worker = (select worker from gaia.job where subsystem = $1 and key = $2) and question is not null and answer is null;
