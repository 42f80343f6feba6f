-- Registers an instance or renews its lease. No row: the service or the registry is full. Requests at the same moment do not see
-- each other, so each can exceed a limit by one.
-- $1 service, $2 name, $3 address, $4 port, $5 weight, $6 state, $7 metadata, $8 ttl in ms, $9 limit of a service, $10 limit of all
insert into gaia.instance as i (service, name, address, port, weight, state, metadata, ttl)
select $1, $2, $3::text::inet, $4, $5, $6, $7::text::jsonb, $8 * interval '1 millisecond'
where $1 like 'gaia-%'
   or exists (select from gaia.instance where service = $1 and name = $2)
   or (select count(*) filter (where service = $1) < $9 and count(*) < $10 from gaia.instance where service not like 'gaia-%')
on conflict (service, name) do update
set address = excluded.address, port = excluded.port, weight = excluded.weight, state = excluded.state,
    metadata = excluded.metadata, ttl = excluded.ttl, renewed_at = now(),
    since = case when i.renewed_at + i.ttl < now() then now() else i.since end
returning true
