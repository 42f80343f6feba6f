-- What is needed to publish a marker. If the clock was set back, the queue's times and its markers prove nothing any more.
-- $1 subsystem, $2 urgent, $3 how long to wait for the last marker before the next is due, in ms
with reset as (
    delete from gaia.queue where subsystem = $1 and urgent = $2 and greatest(marked_at, passed_at) > clock_timestamp()
    returning 1
)
insert into gaia.queue as q (subsystem, urgent)
select $1, $2 where not exists (select from reset)
on conflict (subsystem, urgent) do update set secret = q.secret
returning secret, now(),
    marked_at is null or coalesce(passed_until >= marked_at, false) or marked_at < now() - $3 * interval '1 millisecond'
