-- Adds the settings of the whole fleet, and what retention must know of a queue.

create table gaia.setting (
    key text primary key,
    -- As in a settings file.
    value text not null,
    -- The name of the process that has last changed it, and when.
    set_by text not null,
    set_at timestamptz not null default now()
);

alter table gaia.queue add column held_at timestamptz;
