-- Sends offers back to the broker if their subsystem was switched to Swift workers.
-- $1 term, $2 at most
with returned as (
    delete from gaia.offer
    where ctid = any (array(
        select o.ctid
        from gaia.offer_head h
        cross join lateral (select ctid, subsystem, key from gaia.offer where bucket = h.bucket offset 0) o
        cross join lateral (select from gaia.job where subsystem = o.subsystem and key = o.key for no key update skip locked) j
        where not exists (select from gaia.pull_subsystem p where p.name = h.subsystem)
          and exists (select from gaia.leader where term = $1)
        limit $2))
    returning subsystem, key
)
select gaia.publish_now(subsystem, key)::text from returned order by subsystem, key
