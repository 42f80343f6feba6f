-- Tokens, their secrets and revoked users. The tables are in Schema/tokens.sql.

-- name: tokenAdd
-- No row: the name is taken.
-- $1 name, $2 principal, $3 grants, $4 lifetime in ms, $5 rate, $6 quota (0 means no limit), $7 hash
with added as (
    insert into gaia.token (name, principal, grants, expires_at, rate, quota)
    values ($1, $2, $3, now() + nullif($4::int8, 0) * interval '1 ms', nullif($5::int8, 0), nullif($6::int8, 0))
    on conflict (name) do nothing
    returning id
)
insert into gaia.token_secret (hash, token_id) select $7, id from added returning token_id;

-- name: tokenSet
-- Null keeps a value, and 0 removes a limit.
-- $1 name, $2 grants, $3 lifetime in ms, $4 rate, $5 quota
update gaia.token
set grants = coalesce($2::text[], grants),
    expires_at = case when $3::int8 is null then expires_at else now() + nullif($3, 0) * interval '1 ms' end,
    rate = nullif(coalesce($4::int8, rate), 0),
    quota = nullif(coalesce($5::int8, quota), 0)
where name = $1;

-- name: tokenList
-- $1 name, or null for all
select t.id, t.name, t.principal, t.grants, t.created_at, t.expires_at, t.rate::int8, t.quota,
    coalesce(u.requests, 0) as requests_today
from gaia.token t
left join gaia.token_usage u on u.token_id = t.id and u.day = floor(extract(epoch from now()) / 86400)
where $1::text is null or t.name = $1
order by t.name;

-- name: tokenRotate
-- Sessions end with the old secret, because whoever has stolen it can have signed in. No row: there is no such token.
-- $1 name, $2 new hash, $3 how long the old secrets stay valid, in ms
with token as (
    select id from gaia.token where name = $1
), expired as (
    delete from gaia.token_secret s using token where s.token_id = token.id and s.expires_at <= now()
), ending as (
    update gaia.token_secret s set expires_at = least(s.expires_at, now() + $3::int8 * interval '1 ms')
    from token
    where s.token_id = token.id and (s.expires_at is null or s.expires_at > now())
)
insert into gaia.token_secret (hash, token_id) select $2, id from token returning token_id;

-- name: tokenRemove
-- $1 name
delete from gaia.token where name = $1;

-- name: userRevoke
-- $1 hash
insert into gaia.revoked_user (hash) values ($1) on conflict (hash) do update set revoked_at = now();

-- name: accessLock
-- Begins a change whose statement must see all changes before it.
select from gaia.access_version for update;

-- name: sessionAdd
-- A session ends no later than the secret that began it. The token's oldest sessions make room.
-- $1 hash of the session, $2 hash of that secret, $3 lifetime in ms, $4 the most sessions of a token
with secret as (
    select token_id, expires_at from gaia.token_secret where hash = $2 and not is_session
), oldest as (
    delete from gaia.token_secret
    where hash in (
        select s.hash from gaia.token_secret s join secret using (token_id)
        where s.is_session
        order by s.created_at desc
        offset $4::int8 - 1)
)
insert into gaia.token_secret (hash, token_id, expires_at, is_session)
select $1, token_id, least(expires_at, now() + $3::int8 * interval '1 ms'), true from secret
on conflict (hash) do nothing;

-- name: userSessionAdd
-- The user's oldest sessions make room, and the expired ones of all users are deleted.
-- $1 hash of the session, $2 hash of the user, $3 lifetime in ms, $4 the most sessions of a user
with ended as (
    delete from gaia.token_secret
    where user_hash is not null and expires_at <= now()
       or hash in (select hash from gaia.token_secret where user_hash = $2 order by created_at desc offset $4::int8 - 1)
)
insert into gaia.token_secret (hash, user_hash, expires_at, is_session)
values ($1, $2, now() + $3::int8 * interval '1 ms', true)
on conflict (hash) do nothing;

-- name: sessionRemove
-- $1 hash
delete from gaia.token_secret where hash = $1 and is_session;

-- name: accessVersion
select version from gaia.access_version;

-- name: secretList
select hash, token_id, expires_at, is_session from gaia.token_secret where expires_at is null or expires_at > now();

-- name: revokedList
select hash, revoked_at from gaia.revoked_user;

-- name: usageAdd
-- Adds the requests that one process has counted, and returns those of all processes.
-- $1 day, $2 tokens, $3 their requests
insert into gaia.token_usage as u (token_id, day, requests)
select t.id, $1, counted.requests
from unnest($2::text[], $3::int8[]) as counted (principal, requests)
join gaia.token t using (principal)
order by t.id
on conflict (token_id) do update
set requests = case when u.day = excluded.day then u.requests else 0 end + excluded.requests, day = excluded.day
where u.day <= excluded.day
returning (select principal from gaia.token where id = u.token_id), u.requests;
