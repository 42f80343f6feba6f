-- The modes of subsystems, and how operators see and change their backlogs.

-- name: subsystemSetMode
-- $1 subsystem, $2 mode
with changed as (
    insert into gaia.subsystem as s (name, mode) values ($1, $2)
    on conflict (name) do update set mode = excluded.mode where excluded.mode = 'fair' or not s.is_remote
    returning 1
)
select exists (select from changed) as is_set, pg_notify('gaia_control', '')::text as notified;
