-- The settings that hold for the whole fleet.

-- name: settingsStore :many
-- Returns the keys whose values have changed.
insert into gaia.setting (key, value, set_by)
select key, value, @name from unnest(@keys::text[], @texts::text[]) as given (key, value) order by key
on conflict (key) do update set value = excluded.value, set_by = excluded.set_by, set_at = now() where setting.value <> excluded.value
returning key;

-- name: settingsRead :many
select key, value, set_by from gaia.setting order by key;
