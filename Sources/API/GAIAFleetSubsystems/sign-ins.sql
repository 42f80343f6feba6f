-- The saved sign-ins of browser jobs.

-- name: signInContent
-- $1 name
select content from gaia.browser_sign_in where name = $1 and expires_at > now();

-- name: signInSave
-- No row: there are too many. Jobs at the same moment do not see each other, so each can exceed the limit by one.
-- $1 name, $2 origins, $3 seconds, $4 content, $5 limit
insert into gaia.browser_sign_in (name, origins, expires_at, content)
select $1, $2, now() + $3 * interval '1 second', $4
where (select count(*) from gaia.browser_sign_in where name <> $1) < $5
on conflict (name) do update
set origins = excluded.origins, saved_at = now(), expires_at = excluded.expires_at, content = excluded.content
returning gaia.time_text(expires_at);

-- name: signInsRemoveExpired
-- A locked row is being replaced, or another worker is removing it.
delete from gaia.browser_sign_in
where name in (select name from gaia.browser_sign_in where expires_at <= now() for update skip locked);
