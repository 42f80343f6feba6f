-- AI coding sessions. What decides who gets a task is in the schema of pull workers.

insert into gaia.pull_subsystem values ('session', 3, 600000, true);

-- A lesson groups tasks. It needs a row only to have a title or to be closed.
create table gaia.lesson (
    name text primary key,
    title text not null default '',
    closed boolean not null default false
);
