-- For each bucket with open offers: how many, and which waiting workers should try to claim them, the best first. It locks nothing.
-- $1 the waiting workers, the one that has waited longest first; $2 affinity wait in ms; $3 the most offers and workers per bucket
with free as materialized (
    -- PostgreSQL computes only as many of these rows as are read.
    select f.w
    from unnest($1::int8[]) as waiting (id)
    cross join lateral (select w from gaia.free_pull_worker w where w.id = waiting.id offset 0) f
)
-- Offers with the same time can come before the open one, so the count can miss it.
select greatest(o.offers, 1), array(
    select (w).id
    from (
        select f.w
        from (
            select p.worker as id from gaia.current_preference p where p.lesson = c.lesson order by p.is_own desc offset 0
        ) preferring
        cross join lateral (select w from gaia.free_pull_worker w where w.id = preferring.id offset 0) f
        where preferring.id = any ($1::int8[])
        union all
        select w from free where c.since <= c.open_before
    ) candidate
    where gaia.can_run(w, c.subsystem, c.capabilities, c.alone, c.avoids)
    limit $3) as workers
from gaia.choices($2 * interval '1 millisecond') c
cross join lateral (
    select count(*) as offers
    from (select paths, prefixes from gaia.offer where bucket = c.bucket and since >= c.since order by since limit $3) o
    where o.paths = '{}' or not exists (select from gaia.pull_claim r where r.paths && o.prefixes or r.prefixes && o.paths)
) o
order by c.priority desc, c.since
