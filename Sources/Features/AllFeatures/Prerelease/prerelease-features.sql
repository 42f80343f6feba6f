-- Converts the tables and values of the features that the database has. Those of the gateway have not changed.
do $$
declare
    present constant text[] := array(select name from gaia.migration);
begin
    if 'pull-workers' = any (present) then
        alter table gaia.pull_subsystem add on_claim text, add on_report text, add describer text, add waiting_lister text;
        create table gaia.pull_publication (
            id uuid not null, subsystem text not null, keys text[] not null, at timestamptz not null default now(),
            primary key (id, subsystem)
        ) with (toast_tuple_target = 8160, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
        create index pull_publication_age on gaia.pull_publication (at);
        -- A Python worker used to read this from the note.
        update gaia.job set progress = progress || '{"suspect": true}'
        where finished_at is null and starts_with(progress ->> 'note', 'marked for a process of its own, because a process that ran it');
    end if;

    if 'sessions' = any (present) then
        update gaia.pull_subsystem
        set on_claim = 'announce_tasks', on_report = 'receive_task_report', describer = 'describe_task', waiting_lister = 'asking_tasks'
        where name = 'session';
        alter table gaia.ready_task add must_run_alone boolean not null default false;
        update gaia.ready_task set must_run_alone = true where priority = 2000;
        create table gaia.capability (
            worker bigint not null references gaia.session on delete cascade, name text not null, id bigserial primary key);
        create index capability_name on gaia.capability (name);
        create index capability_worker on gaia.capability (worker);
        insert into gaia.capability (worker, name) select worker, unnest(capabilities) from gaia.session;
        update gaia.preference set zone = 'UTC' where starts is not null and zone is null;
        drop index gaia.preference_lesson;
        create index preference_lesson on gaia.preference (lesson, (starts is null));
        update gaia.operator_action set target_kind = 'lesson' where verb like '% lesson';
    end if;

    if 'memory' = any (present) then
        alter table gaia.memory
            add updated_at timestamptz, add accessed_at timestamptz, add access_count bigint not null default 0, set (fillfactor = 85);
        alter table gaia.memory_model alter id type bigint;
        alter table gaia.memory_pending alter model type bigint;
        alter table gaia.memory_vector alter model type bigint;
    end if;

    if 'usability' = any (present) then
        insert into gaia.subsystem (name, since, mode) values ('usability', null, 'fair') on conflict (name) do update set mode = 'fair';
        create table usability.event_id (
            learner text collate "C" not null, at timestamptz not null, id text collate "C" not null, primary key (learner, at, id));
        create index event_id_age on usability.event_id (at);
    end if;
end $$;
