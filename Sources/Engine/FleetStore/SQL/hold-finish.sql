-- Follows hold.sql in its transaction. The reply queue of a repeat becomes a waiter, since its delivery is acknowledged. A job that
-- was cancelled before it arrived ends now, and not when it is resumed.
-- $1 subsystems, $2 keys, $3 reply-tos, $4 correlation ids
with held as materialized (
    select a.*, (a.reply_to, coalesce(a.correlation_id, a.key))
        is distinct from (j.reply_to, coalesce(j.correlation_id, j.key)) as is_repeat
    from unnest($1::text[], $2::text[], $3::text[], $4::text[]) as a (subsystem, key, reply_to, correlation_id)
    cross join lateral (
        -- Only the rows that hold.sql has just written, and so has locked.
        select * from gaia.job
        where subsystem = a.subsystem and key = a.key and xmin = pg_current_xact_id_if_assigned()::xid offset 0
    ) j
), noted as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, reply_to, coalesce(correlation_id, key) from held where is_repeat and reply_to is not null
    order by subsystem, key
    on conflict do nothing
)
select gaia.cancel(h.subsystem, h.key, c.reason) as answer
from held h
join gaia.cancellation c on c.subsystem = h.subsystem and c.key = h.key
order by h.subsystem, h.key
