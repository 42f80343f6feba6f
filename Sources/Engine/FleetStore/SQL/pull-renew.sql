-- Renews the lease of a pull worker, and stores what it says about itself. Null changes nothing.
-- $1 worker, $2 epoch, $3 lease in ms, $4 busy for ms, $5 its question for a person; '' for none
with renewed as (
    update gaia.worker set lease_until = now() + $3 * interval '1 millisecond', renewed_at = now()
    where id = $1 and epoch = $2 and state <> 'gone'
    returning id
)
update gaia.pull_worker
set busy_until = coalesce(now() + $4::int8 * interval '1 millisecond', busy_until),
    question = nullif(coalesce($5::text, question), ''),
    answer = case when coalesce($5::text, question) = question then answer end
where worker = (select id from renewed) and num_nonnulls($4::int8, $5::text) > 0
