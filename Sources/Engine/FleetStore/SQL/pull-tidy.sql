-- Deletes receipts after an hour, the preferences of sessions that are gone, and offers and claims whose job was deleted.
-- $1 term, $2 the most receipts
with now_leading as (
    select from gaia.leader where term = $1
), preferences as (
    delete from gaia.preference
    where ctid = any (array(
        select p.ctid from gaia.preference p
        where (select w.state from gaia.worker w where w.id = p.worker) = 'gone' and exists (select from now_leading)
        for update skip locked))
), offers as (
    delete from gaia.offer o using gaia.offer_head h
    where o.subsystem = h.subsystem and o.key = h.key and exists (select from now_leading)
      and not exists (select from gaia.job j where j.subsystem = h.subsystem and j.key = h.key)
), claims as (
    delete from gaia.pull_claim c
    where not exists (select from gaia.job j where j.subsystem = c.subsystem and j.key = c.key) and exists (select from now_leading)
)
delete from gaia.pull_receipt
where ctid = any (array(
    select ctid from gaia.pull_receipt r
    where at < now() - interval '1 hour' and exists (select from now_leading)
      -- results-due.sql still needs it.
      and not exists (select from gaia.scheduled_job a where a.subsystem = r.subsystem and a.key = r.key and a.reason || '' = 'answer')
    limit $2))
