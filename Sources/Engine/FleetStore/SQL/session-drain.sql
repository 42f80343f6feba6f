-- The worker gets no more jobs. It learns this from its next claim or renewal.
-- $1 name
with drained as (
    update gaia.worker set state = 'draining' where name = $1 and mode = 'pull' and state <> 'gone' returning id
)
update gaia.pull_worker set drained = true where worker = (select id from drained)
