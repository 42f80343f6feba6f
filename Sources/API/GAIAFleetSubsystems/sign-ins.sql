-- The saved sign-ins of browser jobs.

-- name: signInContent :optional
select content from gaia.browser_sign_in where name = @name and expires_at > now();

-- name: signInSave :optional
-- No row: there are too many. Jobs at the same moment do not see each other, so each can exceed the limit by one.
insert into gaia.browser_sign_in (name, origins, expires_at, content)
select @name, @origins, now() + @seconds::int8 * interval '1 second', @content
where (select count(*) from gaia.browser_sign_in where name <> @name) < @count_max
on conflict (name) do update
set origins = excluded.origins, saved_at = now(), expires_at = excluded.expires_at, content = excluded.content
returning gaia.time_text(expires_at);

-- name: signInsRemoveExpired :count
-- A locked row is being replaced, or another worker is removing it.
delete from gaia.browser_sign_in
where name in (select name from gaia.browser_sign_in where expires_at <= now() for update skip locked);

-- name: signInsWithoutMark :many
-- An encrypted sign-in begins with the mark of its format.
select name from gaia.browser_sign_in where substring(content for 10) <> '{"format":'::bytea;

-- name: signInEncrypt :count
-- A sign-in that a job has replaced meanwhile stays.
update gaia.browser_sign_in set content = @sealed where name = @name and content = @plain;
