-- How we make sure to hear of the end of an upstream job. A plain job ends without telling anybody, so an upstream job must not stay plain.
--
-- The transaction that adds a dependency cannot attach the upstream job. An application can keep it open for hours, and its lock would
-- keep that job from running. So a trigger only asks the leader to *watch* the job, with a row of gaia.wake that names the job as its own
-- upstream job. The leader follows that row like any other: right after the commit, and again soon if the job is locked.
--
-- - If the job is stored, the leader attaches it. If it has ended or was retried while it was plain, the leader wakes its dependents.
-- - If it is not stored, the leader notes its key, so that it is stored as not plain. No other transaction writes such a note, so the
--   leader never waits for an application.
-- - A statement that began before the note was committed can still store the job as plain. So the leader looks at the key again in the next
--   round of its review, and then each time that the note's age has doubled. It deletes the note when the job has come, or nobody waits.
--
-- We ask again when an upstream job is deleted, or a dependency is opened again. The periodic review of all dependencies finds the rest,
-- such as an upstream job that is replaced while a new dependency on it is not committed yet.

-- Whether a dependency must hear of the job with this key.
create or replace function gaia.is_awaited(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.dependencies_on(the_subsystem || '/' || the_key) where progress <> 'done');
end $$;

-- Asks the leader to watch those of these jobs that are absent, or are plain and have not succeeded. It locks nothing.
create or replace function gaia.ask_to_watch(subsystems text[], keys text[]) returns void
language plpgsql strict set plan_cache_mode = force_generic_plan as $$
begin
    insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
    select subsystem, key, subsystem, key from unnest(subsystems, keys) as given (subsystem, key)
    where (select is_plain and state <> 'succeeded' from gaia.job_by_key(given.subsystem, given.key)) is not false;
end $$;

create or replace function gaia.dependencies_opened() returns trigger
language plpgsql set enable_seqscan = off set jit = off as $$
begin
    if tg_op = 'INSERT' then
        -- A call has attached its child.
        perform gaia.ask_to_watch(array_agg(upstream_subsystem), array_agg(upstream_key)) from added where not is_call;
    else
        perform gaia.ask_to_watch(array[new.upstream_subsystem], array[new.upstream_key]);
    end if;
    return null;
end $$;
create or replace trigger dependencies_added after insert on gaia.dependency referencing new table as added
for each statement execute function gaia.dependencies_opened();
-- A statement that opens a dependency again also clears is_detached. So the leader's updates need not prepare this trigger.
create or replace trigger dependency_reopened after update of is_detached on gaia.dependency
for each row when (not new.is_detached and (old.is_detached or old.progress = 'done')) execute function gaia.dependencies_opened();

-- Attaches an upstream job for the leader, or notes its key if it is not stored.
create or replace function gaia.watch_job(the_subsystem text, the_key text) returns void
language plpgsql as $$
declare
    was_plain constant boolean := (select is_plain from gaia.job_by_key(the_subsystem, the_key));
begin
    if not was_plain or not gaia.is_awaited(the_subsystem, the_key) then
        return;
    elsif was_plain is null then
        -- The update locks the row. Otherwise gaia.review_awaited_keys could delete it, without having seen the new dependency.
        insert into gaia.awaited_key (subsystem, key) values (the_subsystem, the_key)
        on conflict (key, subsystem) do update set check_at = now();
        insert into gaia.noted_key (hash, reason) values (gaia.key_hash(the_subsystem, the_key), 'awaited') on conflict do nothing;
    elsif gaia.try_attach(the_subsystem, the_key) then
        -- We also attach a job that has succeeded by now. Otherwise each request to watch it would wake all its dependents again.
        perform gaia.wake_dependents(subsystem, key) from gaia.job_by_key(the_subsystem, the_key)
        where finished_at is not null or retried_at is not null;
    else
        perform gaia.ask_to_watch(array[the_subsystem], array[the_key]);
    end if;
end $$;

-- Looks again at the awaited keys that are due, and deletes the notes that are of no more use. Returns the jobs that were stored as plain
-- despite their notes. The caller must ask the leader to watch them.
create or replace function gaia.review_awaited_keys(keys_max integer) returns table (subsystem text, key text)
language plpgsql rows 10 as $$
#variable_conflict use_column
declare
    -- Lock in one statement and decide in the next, so that we see each dependency for which gaia.watch_job has kept a row.
    places constant pg_catalog.tid[] := array(
        select ctid from gaia.awaited_key where check_at <= now() order by check_at limit keys_max for update skip locked);
begin
    if places = '{}' then
        return;
    end if;
    return query
    with seen as materialized (
        select ctid as place, subsystem, key, (select is_plain from gaia.job_by_key(awaited.subsystem, awaited.key)) as is_plain,
            gaia.is_awaited(subsystem, key) as is_awaited
        from gaia.awaited_key awaited where ctid = any (places)
    ), postponed as (
        update gaia.awaited_key set check_at = now() + least(now() - since, '1 day')
        where ctid = any (array(select place from seen where is_plain is null and is_awaited))
    ), gone as (
        delete from gaia.awaited_key where ctid = any (array(select place from seen where is_plain is not null or not is_awaited))
        returning subsystem, key
    ), notes as (
        delete from gaia.noted_key where hash = any (array(select gaia.key_hash(subsystem, key) from gone)) and reason || '' = 'awaited'
    )
    select subsystem, key from seen where is_plain and is_awaited;
end $$;
