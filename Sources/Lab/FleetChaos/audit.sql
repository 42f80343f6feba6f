-- Triggers that record every change in the ledger, in the same transaction. The harness reads the records at the end. The fleet
-- does not know about them.
create schema chaos;

create table chaos.transition (
    number bigint generated always as identity primary key,
    at timestamptz not null,
    key text not null,
    old_state text,
    new_state text not null,
    old_token bigint,
    new_token bigint not null,
    worker bigint,
    epoch integer,
    -- Whether the job was claimed or rescued from a worker that still had its epoch and its lease.
    stolen boolean not null,
    application text not null,
    error text
);
create index on chaos.transition (key) where old_state is null;

create function chaos.note_transition() returns trigger language plpgsql as $$
declare
    is_new boolean := false;
begin
    -- The general claim stores a new job as 'queued', and claims it at once. Nobody else sees that state, and the checks would take it
    -- for a start even if the claim cancels the job. So we record both changes as one, like the short claim's.
    if old.state = 'queued' and old.created_at = now() and old.claimed_at is null and new.claimed_at is not null then
        delete from chaos.transition where key = new.key and old_state is null and new_state = 'queued' and at >= now();
        is_new := found;
    end if;
    insert into chaos.transition (at, key, old_state, new_state, old_token, new_token, worker, epoch, stolen, application, error)
    values (
        clock_timestamp(), new.key, case when not is_new then old.state end, new.state, case when not is_new then old.token end,
        new.token, new.worker, new.epoch,
        coalesce(
            old.state = 'running'
                and (new.token > old.token and (old.worker, old.epoch) <> (new.worker, new.epoch)
                    -- A job of the backlog is queued again before the next claim.
                    or new.state = 'queued' and new.errors <> old.errors and new.errors -> -1 ? 'lost')
                and exists (
                    select from gaia.worker w
                    where w.id = old.worker and w.epoch = old.epoch and w.state <> 'gone'),
            false),
        current_setting('application_name'), case when not is_new and new.errors <> old.errors then (gaia.last_error(new.errors)).code end);
    return null;
end $$;

create trigger chaos_insert after insert on gaia.job
for each row execute function chaos.note_transition();
create trigger chaos_update after update of state, token on gaia.job
for each row when (old.state <> new.state or old.token <> new.token)
execute function chaos.note_transition();

-- Each state that a step has had, also if its row was deleted later.
create table chaos.step (key text not null, name text not null, kind text not null, state text not null, token bigint not null);

create function chaos.note_step() returns trigger language plpgsql as $$
begin
    insert into chaos.step values (new.key, new.name, new.kind, new.state, new.token);
    return null;
end $$;

create trigger chaos_insert after insert on gaia.step
for each row execute function chaos.note_step();
create trigger chaos_update after update on gaia.step
for each row when (old.state <> new.state or new.state = 'started' and old.token <> new.token) execute function chaos.note_step();

-- Writes that only the leader may do, by a dispatcher that was no longer the leader when it sent the statement.
create table chaos.stale_write (what text not null, application text not null, leader text not null);

-- Whether the calling dispatcher was deposed before it sent its statement. A term begins with its commit, which comes
-- a moment after `since`. So the function is stable: it sees a term only if that was committed when the writing statement began.
create function chaos.is_deposed() returns boolean language sql stable as $$
    select count(*) > 0 from gaia.leader
    where current_setting('application_name') like 'dispatcher%' and current_setting('application_name') <> name
      and statement_timestamp() > since
$$;

create function chaos.note_stale_write() returns trigger language plpgsql as $$
begin
    insert into chaos.stale_write
    values (tg_op || ' of ' || tg_table_name, current_setting('application_name'), (select name from gaia.leader));
    return null;
end $$;

create trigger chaos_scheduled_job after delete on gaia.scheduled_job
for each row when (chaos.is_deposed()) execute function chaos.note_stale_write();
create trigger chaos_worker after update of epoch on gaia.worker
for each row when (chaos.is_deposed()) execute function chaos.note_stale_write();

-- The epochs that have ended, and until when their leases were renewed.
create table chaos.epoch (
    worker bigint not null, epoch integer not null, lease_until timestamptz not null, primary key (worker, epoch));

create function chaos.note_epoch() returns trigger language plpgsql as $$
begin
    insert into chaos.epoch values (old.id, old.epoch, old.lease_until) on conflict do nothing;
    return null;
end $$;

create trigger chaos_epoch after update of epoch on gaia.worker
for each row when (old.epoch <> new.epoch) execute function chaos.note_epoch();

-- The harness writes here to measure how long a commit takes.
create table chaos.probe (n integer);

-- The name of each worker, even if its row in gaia.worker was deleted during the run.
create table chaos.worker_name (worker bigint primary key, name text not null);

create function chaos.note_worker_name() returns trigger language plpgsql as $$
begin
    insert into chaos.worker_name values (new.id, new.name) on conflict do nothing;
    return null;
end $$;

create trigger chaos_worker_name after insert on gaia.worker
for each row execute function chaos.note_worker_name();
