-- What a pull worker learns when it renews its lease: `Renewal` in openapi.json.
-- $1 worker
select json_build_object(
    'status', w.status,
    'answer', (select answer from gaia.pull_worker where worker = w.id),
    'jobs', array(
        select json_build_object(
            'id', c.subsystem || '/' || c.key, 'token', c.token,
            'cancel', (select x.reason from gaia.cancellation x where x.subsystem = c.subsystem and x.key = c.key))
        from gaia.pull_claim c
        where c.worker = w.id and c.epoch = w.epoch))::text
from gaia.live_pull_worker w
where w.id = $1
