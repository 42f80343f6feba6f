-- The messages of these jobs exist, although they are not in their queue: a worker holds them, or has moved them. Most jobs are
-- not in the ledger yet, and only one that a marker could count as lost is written. Locked jobs are skipped.
-- $1 subsystems, $2 keys, $3 for how long the messages stay out of the queue, in ms
update gaia.job j set message_seen_at = now() + $3 * interval '1 millisecond'
from unnest($1::text[], $2::text[]) as n (subsystem, key)
cross join lateral (
    select from gaia.job h
    where h.subsystem = n.subsystem and h.key = n.key and h.finished_at is null
      and ($3 > 0 or h.message_seen_at < (
        select passed_until from gaia.queue q where q.subsystem = h.subsystem and q.urgent = h.urgent))
    for no key update skip locked
) locked
where j.subsystem = n.subsystem and j.key = n.key
