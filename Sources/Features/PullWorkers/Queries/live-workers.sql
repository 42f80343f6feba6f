-- Live pull workers, for operators.

-- name: pullWorkerList :many
-- returns: PullWorkerRecord
-- Live pull workers with their jobs.
select name, status = 'draining' as is_draining, to_json(array(
    select json_build_object(
        'id', subsystem || '/' || key, 'title', gaia.plugin_members(subsystem, key, 'list') -> 'title',
        'runningMs', gaia.to_ms(now() - claimed_at), 'fraction', progress -> 'fraction', 'note', progress -> 'note')
    from gaia.pull_claims_of(live.id, live.epoch)
    order by taken_at, turn)) as jobs
from gaia.live_pull_worker live
order by name
limit @limit;

-- name: pullWorkerDrain :count
-- The worker gets no more jobs. It learns this from its next claim or renewal.
with drained as (
    update gaia.worker set state = 'draining' where name = @name and mode = 'remote' and state <> 'gone' returning id
)
update gaia.pull_worker set drained = true where worker = (select id from drained);

-- name: pullWorkerStates :many
select id, case when status <> 'draining' and id in (select worker from gaia.waiting_claims()) then 'waiting' else status end as status
from gaia.live_pull_worker;
