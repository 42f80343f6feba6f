-- Runs: the jobs with the same name in gaia.job_family. See docs/how-to/runs.md. A run has no row or counter, so its jobs share no lock.
--
-- A row in gaia.run_cancellation cancels a run. Each claim reads it, so no job of the run starts after its commit. The rest of this file
-- ends the jobs that no worker would claim soon, and asks running jobs to stop:
-- - If a job is stored later, or is locked when we try to cancel it, we ask the leader to do so through gaia.wake.
-- - A concurrent transaction can store or claim a job before it sees the cancellation. To find such jobs, the leader scans the run's
--   jobs again and again, with growing pauses.

-- Returns the jobs of a run. `offset 0` keeps the planner on the index lookup: see lookups.functions.sql.
create or replace function gaia.jobs_of_run(the_run text) returns setof gaia.job
language sql stable as $$
    select job.*
    from (select subsystem, key from gaia.job_family where run = the_run offset 0) member, gaia.job_by_key(member.subsystem, member.key) job
$$;

-- Returns the dead letters that stand for jobs of a run. One whose key the ledger has stands for nothing.
create or replace function gaia.dead_letters_of_run(the_run text) returns setof gaia.dead_letter
language sql stable as $$
    select * from gaia.dead_letter letter
    where run = the_run and not exists (select from gaia.job_by_key(letter.subsystem, letter.key)) offset 0
$$;

-- Returns the state that we show for a dead letter in its run. A cancelled one does not run even if an operator publishes it again.
create or replace function gaia.letter_state_in_run(letter gaia.dead_letter) returns text
language sql stable as $$
    select case
        when exists (select from gaia.cancellation_by_key(letter.subsystem, letter.key))
            or gaia.run_cancel_reason(letter.run, false) is not null then 'cancelled'
        when letter.dropped_at is null then 'dead-lettered' else 'discarded' end
$$;

-- Whether a claim has cancelled this job while its run was being retried, and the leader has yet to retry it: see lifting.functions.sql.
create or replace function gaia.awaits_lifting(job gaia.job) returns boolean
language plpgsql stable as $$
begin
    return job.attempt = 0 and (gaia.last_error(job.errors)).code = 'cancelled'
        and exists (
            select from gaia.run_cancellation
            where hash = (
                select gaia.text_hash(run) from gaia.job_family_of(job.subsystem, job.key) where not is_child and parent_key is null)
              and lift_seen_at is null and lifted_at > coalesce(job.retried_at, '-infinity'))
        and not gaia.is_given_up(job) and not exists (select from gaia.dependencies_of(job.subsystem, job.key));
end $$;

-- Returns the state that we show for a job in the summary of its run. It adds states such as 'skipped': see `RunSummary.counts`.
-- There is always one row. PostgreSQL inlines this function, so use it instead of gaia.state_in_run for many jobs.
create or replace function gaia.shown_in_run(job gaia.job) returns table (state text)
language sql stable as $$
    select case
        when gaia.is_not_needed(job.state, job.errors) then 'skipped'
        when job.state in ('discarded', 'cancelled') and (select is_child from gaia.job_family_of(job.subsystem, job.key))
            and not gaia.is_result_wanted(job) then 'caught'
        when job.state = 'cancelled' and gaia.awaits_lifting(job) then 'queued'
        when job.waits_for = 'jobs' then gaia.wait_of(job.subsystem, job.key, job.waits_for)
        when job.finished_at is null
            and (job.waits_for = 'step' or (select group_name is not null from gaia.job_order_of(job.subsystem, job.key)))
            and gaia.needs_operator(job.subsystem, job.key) then 'blocked'
        else coalesce(gaia.wait_of(job.subsystem, job.key, job.waits_for), job.state) end
$$;

create or replace function gaia.state_in_run(job gaia.job) returns text
language plpgsql stable as $$
begin
    return (select state from gaia.shown_in_run(job));
end $$;

-- Lists what the given jobs wait for, or have waited for. `place` counts from 0. After a fan-out, most dependencies belong to one job.
-- The planner of a command's connection would then read the whole table for each job, so we forbid that here.
create or replace function gaia.upstream_jobs(subsystems text[], keys text[], each_max bigint, rows_max bigint)
returns table (subsystem text, key text, place bigint)
language sql stable set enable_seqscan = off set jit = off as $$
    select upstream_subsystem, upstream_key, number - 1
    from unnest(subsystems, keys) with ordinality as given (subsystem, key, number), lateral (
        select * from gaia.dependencies_of(given.subsystem, given.key) where not is_call and plan_token is null limit each_max) dependency
    limit rows_max
$$;

-- Cancels a locked job if its run is cancelled, and returns whether it has done so.
create or replace function gaia.cancel_with_run(locked gaia.job) returns boolean
language plpgsql as $$
declare
    family pg_catalog.record;
begin
    if locked.is_plain or locked.finished_at is not null then
        return false;
    end if;
    select gaia.run_cancel_reason(run, is_cleanup) as reason, is_child into family from gaia.job_family_of(locked.subsystem, locked.key);
    if family.reason is null then
        return false;
    elsif (select ends_as is not null from gaia.ending_of(locked.subsystem, locked.key)) or family.is_child and gaia.spare_job(locked) then
        return false;
    end if;
    perform gaia.cancel_at_once(locked.subsystem, locked.key, family.reason);
    return true;
end $$;

-- Whether a job has ended, and its run's cancellation leaves it alone. A job that a deploy has stopped must still wind down.
create or replace function gaia.has_ended_for_good(job gaia.job) returns boolean
language sql stable as $$
    select case job.state when 'indeterminate' then not gaia.can_give_up(job, false) else job.finished_at is not null end
$$;

-- Cancels the next page of a run's jobs. The caller must lock `request` first. If a job is locked, we ask the leader to cancel it later.
-- If an open transaction has locked the job's row in gaia.cancellation, we wait for it if `is_patient` is true, and else skip the job.
create or replace function gaia.sweep_run(
    request gaia.run_cancellation, is_patient boolean,
    out cancelled integer, out requested integer, out spared integer, out is_complete boolean)
language plpgsql as $$
declare
    jobs_max constant integer := 1000;
    seen integer := 0;
    listed pg_catalog.record;
    locked gaia.job;
    family gaia.job_family;
begin
    select 0, 0, 0, true into cancelled, requested, spared, is_complete;
    for listed in
        select member.*, gaia.has_ended_for_good(job) as has_ended
        from (
            select created_at, subsystem, key, is_cleanup from gaia.job_family
            where run = request.run and (created_at, subsystem, key) > (request.swept_time, request.swept_subsystem, request.swept_key)
            order by created_at, subsystem, key
            limit jobs_max
        ) member, gaia.job_by_key(member.subsystem, member.key) job
        order by member.created_at, member.subsystem, member.key
    loop
        seen := seen + 1;
        continue when listed.has_ended;
        if listed.is_cleanup and not request.includes_cleanup then
            spared := spared + 1;
            continue;
        end if;
        select * into locked from gaia.job where subsystem = listed.subsystem and key = listed.key for no key update skip locked;
        if not found then
            is_complete := false;
            perform gaia.wake_later(listed.subsystem, listed.key);
            continue;
        end if;
        select * into family from gaia.job_family_of(locked.subsystem, locked.key);
        continue when family.run is distinct from request.run or gaia.has_ended_for_good(locked);
        -- A child that we have handed over to a clean-up job takes its own children along, after we have listed them.
        continue when family.is_cleanup and not request.includes_cleanup or family.is_child and gaia.spare_job(locked);
        if is_patient then
            perform gaia.cancel(locked.subsystem, locked.key, request.reason, false);
        elsif not gaia.cancel_at_once(locked.subsystem, locked.key, request.reason) then
            continue;
        end if;
        if gaia.is_unfinished(locked.subsystem, locked.key) then
            requested := requested + 1;
        else
            cancelled := cancelled + 1;
        end if;
    end loop;
    if seen = jobs_max then
        is_complete := false;
        update gaia.run_cancellation
        set sweep_at = now(), swept_time = listed.created_at, swept_subsystem = listed.subsystem, swept_key = listed.key
        where hash = request.hash;
    else
        update gaia.run_cancellation
        set sweep_at = now() + greatest('1 second', (now() - requested_at) / 4), swept_time = default, swept_subsystem = '', swept_key = ''
        where hash = request.hash;
    end if;
end $$;

-- Cancels all jobs of a run, also those that arrive later, when the caller's transaction commits. Clean-up jobs still run, unless
-- `includes_cleanup` is true. A repeat keeps the first reason.
--   select * from gaia.cancel_run('import-2026-12-27', 'wrong file');
-- We handle the first 1,000 jobs here, and count those that we cancelled, asked to stop, and spared. If `is_complete` is false, the
-- leader does the rest. `is_known` says whether the ledger has a job of the run.
create or replace function gaia.cancel_run(
    run text, reason text default 'cancelled', includes_cleanup boolean default false,
    out cancelled integer, out requested integer, out spared integer, out is_complete boolean, out is_known boolean)
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
#variable_conflict use_variable
declare
    request gaia.run_cancellation;
    letters integer;
begin
    perform gaia.check_run(run);
    -- Wait for a retry of the run that is under way. If it has lifted an earlier request, this one starts afresh.
    perform from gaia.run_cancellation where hash = gaia.text_hash(run) for update;
    delete from gaia.run_cancellation where hash = gaia.text_hash(run) and lifted_at is not null;
    letters := (select count(*) from gaia.dead_letters_of_run(run) letter where gaia.letter_state_in_run(letter) = 'dead-lettered');
    insert into gaia.run_cancellation as stored (hash, run, reason, includes_cleanup)
    values (gaia.text_hash(run), run, left(coalesce(reason, 'cancelled'), 500), includes_cleanup is true)
    on conflict on constraint run_cancellation_pkey do update
    set run = excluded.run, includes_cleanup = stored.includes_cleanup or excluded.includes_cleanup, swept_time = default,
        lifted_at = null, lift_seen_at = null
    returning stored.* into request;
    perform gaia.spare_jobs_of_run(run);
    select * into cancelled, requested, spared, is_complete from gaia.sweep_run(request, true);
    cancelled := cancelled + letters;
    is_known := exists (select from gaia.jobs_of_run(run)) or exists (select from gaia.dead_letters_of_run(run));
end $$;
