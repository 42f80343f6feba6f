-- What else happens when a job changes its state, or is deleted. These are triggers, so that no statement can forget them.
--
-- No trigger fires for a job that is stored, claimed and succeeds. But PostgreSQL still prepares a trigger's condition for every statement,
-- so keep it short. Add no `before` trigger: it would make PostgreSQL lock each row once more.

-- Removes the texts of an erased job from its log, and from whatever is attached to it. The call can be repeated.
create or replace function gaia.erase_records(job gaia.job) returns void
language plpgsql as $$
begin
    delete from gaia.job_log where key = job.key and subsystem = job.subsystem;
    perform gaia.erase_attached(job);
end $$;

create or replace function gaia.job_changed() returns trigger
language plpgsql set enable_seqscan = off set jit = off as $$
declare
    has_ended constant boolean := new.finished_at is not null;
    is_ending boolean := false;
begin
    -- The attempt of an erased job can have written something that names the person.
    if new.erased then
        perform gaia.erase_records(new);
    end if;
    -- The attempt that is ending began before a failover or a restore, so the database may have forgotten what it has recorded.
    if old.state = 'running' and (new.token <> old.token or new.state not in ('running', 'succeeded'))
        and gaia.may_have_ended(old.token)
    then
        perform gaia.doubt_attempt(old);
    end if;
    if new.state = old.state then
        return null;
    end if;

    if not new.is_plain then
        perform gaia.state_changed(old, new);
        is_ending := (select ends_as is not null from gaia.ending_of(new.subsystem, new.key));
    end if;
    if new.state in ('discarded', 'indeterminate') or old.state = 'indeterminate' or is_ending then
        perform gaia.note_failure(new, old.state, is_ending);
    end if;
    if gaia.output_error(new.state, new.errors) is not null then
        insert into gaia.missing_output (subsystem, key, type) values (new.subsystem, new.key, left(new.type, 120))
        on conflict (subsystem, key) do update set at = now();
    end if;
    -- Count the outcome for the history. We skip successful attempts, because workers count those themselves. A job that had already ended
    -- is counted again only if it was indeterminate and an operator has decided its outcome.
    if (case old.state
        when 'running' then new.state = 'retrying' or has_ended and new.state <> 'succeeded'
        when 'indeterminate' then has_ended and gaia.why_ended(new.state, new.errors) <> 'erased'
        -- A job that has wound down because it was dropped was counted when it failed.
        else has_ended and old.finished_at is null and not (new.is_dropped and (gaia.last_error(new.errors)).kind <> 'resolved') end)
    then
        perform gaia.count_outcome(new.type, new.state);
    end if;
    return null;
end $$;
-- A completion tells the capabilities about a whole batch of successes at once: see gaia.attempts_ended.
create or replace trigger job_changed after update on gaia.job
for each row when (new.erased or case old.state
    when 'running' then new.token <> old.token or new.state <> 'running' and (new.state <> 'succeeded' or new.output is null)
    else new.state <> old.state and coalesce(old.finished_at, new.finished_at) is not null end)
execute function gaia.job_changed();

-- Deletes what belongs to deleted jobs, so that the next job with the same key does not get it. Retention deletes thousands of jobs at a
-- time, so this runs once for each statement. Each `exists` saves all lookups in a table that is empty.
create or replace function gaia.jobs_deleted() returns trigger
language plpgsql set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    batch pg_catalog.record;
begin
    for batch in
        select subsystem, array_agg(key) as keys, array_agg(key) filter (where jsonb_array_length(errors) > 0) as with_errors,
            array_agg(key) filter (where not is_plain) as attached, array_agg(created_at) filter (where not is_plain) as times,
            array_agg(key) filter (where created_at = now()) as just_stored
        from gone group by subsystem
    loop
        delete from gaia.job_log where key = any (batch.keys) and subsystem = batch.subsystem and exists (select from gaia.job_log);
        delete from gaia.missing_output where key = any (batch.with_errors) and subsystem = batch.subsystem;
        -- If somebody deletes a cancelled job by hand, the request stays. It must stop the job's message, which can still be in a queue.
        insert into gaia.noted_key (hash, reason)
        select gaia.key_hash(request.subsystem, request.key), 'cancelled'
        from unnest(batch.with_errors) as given (key), gaia.cancellation_by_key(batch.subsystem, given.key) request
        where request.ended_job
        on conflict do nothing;
        perform gaia.unlist_new_jobs(batch.subsystem, batch.just_stored);
        continue when batch.attached is null;
        perform gaia.unlist_jobs(batch.subsystem, batch.attached, batch.times);
        delete from gaia.job_deadline
        where key = any (batch.attached) and subsystem = batch.subsystem and exists (select from gaia.job_deadline);
        delete from gaia.job_revision
        where key = any (batch.attached) and subsystem = batch.subsystem and exists (select from gaia.job_revision);
        delete from gaia.job_people
        where key = any (batch.attached) and subsystem = batch.subsystem and exists (select from gaia.job_people);
        perform gaia.detach_jobs(batch.subsystem, batch.attached);
    end loop;
    return null;
end $$;
create or replace trigger jobs_deleted after delete on gaia.job referencing old table as gone
for each statement execute function gaia.jobs_deleted();

-- Deletes the rows of gaia.job_batch that these deleted jobs have for themselves. `times` has their created_at. Retention drops a deleted
-- job from any row that it visits. It finishes with a row only if that has one job, which is not plain. So we need not search other rows.
create or replace function gaia.unlist_jobs(the_subsystem text, the_keys text[], times timestamptz[]) returns void
language plpgsql as $$
begin
    delete from gaia.job_batch
    where ctid = any (array(
        select locked.ctid from unnest(the_keys, times) as job (key, created_at), lateral (
            select ctid from gaia.job_batch
            where is_single and created_at = job.created_at and hash = gaia.key_hash(the_subsystem, job.key)
            for update skip locked) locked));
end $$;

-- Takes jobs out of gaia.job_batch that this transaction has stored and deleted. It can store their keys again, with the same time.
create or replace function gaia.unlist_new_jobs(the_subsystem text, the_keys text[]) returns void
language plpgsql strict as $$
begin
    perform gaia.unlist_jobs(the_subsystem, the_keys, array_fill(now(), array[cardinality(the_keys)]));
    with shared as materialized (
        select ctid as place, cardinality(keys) as size,
            array(select key from unnest(keys) key where key not in (select unnest(the_keys))) as rest
        from gaia.job_batch where not is_single and created_at = now() and subsystem = the_subsystem
        for update skip locked
    ), shortened as (
        update gaia.job_batch set keys = rest, hash = gaia.key_hash(subsystem, rest[1]) from shared
        where job_batch.ctid = place and cardinality(rest) between 1 and size - 1
    )
    delete from gaia.job_batch where ctid = any (array(select place from shared where rest = '{}'));
end $$;
