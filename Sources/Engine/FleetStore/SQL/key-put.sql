-- $1 hash, $2 principal, $3 requests per second, $4 requests per day
insert into gaia.api_key (hash, principal, rate_per_second, quota_per_day) values ($1, $2, $3::int8, $4::int8)
on conflict (hash) do update
set principal = excluded.principal, rate_per_second = excluded.rate_per_second, quota_per_day = excluded.quota_per_day
returning id
