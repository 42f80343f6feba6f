-- The same route again writes nothing, because each write makes all gateways read the routes again.
-- $1 host or empty, $2 prefix, $3 service, $4 job, $5 jobs, $6 wait in seconds, $7 public, $8 strips the prefix, $9 health path
insert into gaia.route as r (host, prefix, service, job, jobs, wait_seconds, is_public, strips_prefix, health_path)
values ($1, $2, $3::text, $4::text, $5::text[], $6, $7, $8, $9::text)
on conflict (host, prefix) do update
set service = excluded.service, job = excluded.job, jobs = excluded.jobs, wait_seconds = excluded.wait_seconds,
    is_public = excluded.is_public, strips_prefix = excluded.strips_prefix, health_path = excluded.health_path
where r is distinct from excluded
