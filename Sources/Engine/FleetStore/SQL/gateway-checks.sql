-- $1 gateway, $2 failing instances, $3 how long the report is valid, in ms
insert into gaia.gateway_check (gateway, failing, expires_at) values ($1, $2, now() + $3 * interval '1 millisecond')
on conflict (gateway) do update set failing = excluded.failing, expires_at = excluded.expires_at
