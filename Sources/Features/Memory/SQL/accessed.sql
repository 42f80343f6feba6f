-- Adds to the access counts. It skips locked rows, so it cannot deadlock with a deletion. Returns the ids that it skipped.
-- $1 ids, $2 counts, $3 times of the last access
with locked as materialized (
    select id from gaia.memory where id = any ($1) for no key update skip locked
), counted as (
    update gaia.memory m
    set accesses = m.accesses + a.count, accessed_at = greatest(m.accessed_at, a.at)
    from unnest($1::int8[], $2::int8[], $3::timestamptz[]) as a (id, count, at)
    where m.id = a.id and (a.id in (select id from locked)) is true
)
select id from gaia.memory where id = any ($1) and id not in (select id from locked)
