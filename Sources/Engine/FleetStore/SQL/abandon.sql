-- The worker does not run these jobs: it has completed them, and the database has lost that. Gives them to epoch 0, which never
-- lives. So the rules for a lost worker apply, and no crash is counted. Locked jobs are left to the worker's next check.
-- $1 subsystems, $2 keys, $3 tokens
with locked as materialized (
    select j.*
    from unnest($1::text[], $2::text[], $3::int8[]) as n (subsystem, key, token)
    cross join lateral (
        select subsystem, key from gaia.job
        where subsystem = n.subsystem and key = n.key and token = n.token and state = 'running'
        for no key update skip locked
    ) j
), abandoned as (
    update gaia.job j set epoch = 0 from locked l where j.subsystem = l.subsystem and j.key = l.key
)
select gaia.publish_now(subsystem, key)::text from locked
