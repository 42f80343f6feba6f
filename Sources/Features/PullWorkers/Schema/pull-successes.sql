-- The short way for the most common request: a worker reports successes, and claims its next jobs. It needs one round trip.
--
--   the usual way:   read the attempts │ write the outcomes │ publish │ settle, claim, read the jobs
--   the short way:   write the successes, settle, claim, read the jobs │ publish
--
-- Nothing must be decided about the success of a job without steps, so `gaia web` need not read its attempt first. And a row in
-- gaia.pull_publication takes the place of the backlog's rows until the results are published, so the claim need not wait for that.

-- Locks the jobs of some reports, and notes them under `publication`. gaia.succeed_locked and gaia.settle_publication must follow in the
-- same transaction. It skips a whole report unless the caller owns all its jobs, and none of them has steps or is locked.
-- Returns the ctid of each job, or null if its report is skipped.
-- - principals to are_claiming: one element for each report.
-- - reports to tokens: one element for each job. `reports` has the position of its report.
create or replace function gaia.begin_publication(
    publication uuid, principals text[], scopes text[], workers bigint[], epochs integer[], are_claiming boolean[], reports integer[],
    subsystems text[], keys text[], tokens bigint[]) returns tid[]
language plpgsql as $$
#variable_conflict use_column
declare
    names text[];
    skipped integer[];
    row_ids tid[];
begin
    -- A claim locks its worker's row, and that must come before the locks of jobs and backlogs.
    select array_agg(caller.name order by number) into names
    from (
        select * from unnest(principals, scopes, workers, epochs, are_claiming)
            with ordinality as given (principal, scope_lines, worker, epoch, is_claiming, number)
        order by worker
    ) given
    left join gaia.owned_worker(principal, given.worker) caller
        on caller.epoch = given.epoch and state <> 'gone'
        and gaia.missing_work_grant(string_to_array(scope_lines, chr(10)), caller.subsystems, name) is null
    left join lateral (select from gaia.pull_worker where worker = caller.id and is_claiming for no key update) locked on true;

    select array_agg(row_id), coalesce(array_agg(report) filter (where row_id is null), '{}') into row_ids, skipped
    from unnest(reports, subsystems, keys, tokens) as given (report, subsystem, key, token)
    left join lateral (
        select ctid as row_id from gaia.job
        where subsystem = given.subsystem and key = given.key and names[report] is not null
          and (token, worker, epoch, state) = (given.token, workers[report], epochs[report], 'running')
          and steps = 0 and not steps_doubted and not is_undoing
        for no key update skip locked) locked on true;
    if skipped <> '{}' then
        row_ids := array(
            select case when report <> all (skipped) then row_id end from unnest(reports, row_ids) as given (report, row_id));
        names := array(
            select case when number <> all (skipped) then name end from unnest(names) with ordinality as given (name, number));
    end if;
    perform set_config('gaia.reporting_workers', names::text, true);
    insert into gaia.pull_publication (id, subsystem, keys)
    select publication, subsystem, array_agg(key) from unnest(subsystems, keys, row_ids) as given (subsystem, key, row_id)
    where row_id is not null group by subsystem;
    return row_ids;
end $$;

-- For each report of gaia.begin_publication in this transaction: the name of its worker, or null if it was skipped.
create or replace function gaia.reporting_workers() returns text[]
language sql stable as $$ select current_setting('gaia.reporting_workers')::text[] $$;

-- Ends the deliveries of the jobs that gaia.begin_publication has noted. Claims for `workers` can follow in the same transaction.
create or replace function gaia.settle_publication(publication uuid, workers bigint[]) returns void
language plpgsql as $$
declare
    part record;
begin
    -- Backlogs must be locked in the order of their names. So we also lock those that a claim may need, and that come before one of ours.
    for part in
        select subsystem, keys, array(
            select served from gaia.worker, unnest(subsystems) served where id = any (workers) and served < subsystem) as earlier
        from gaia.pull_publication where id = publication order by subsystem
    loop
        if part.earlier <> '{}' then
            perform gaia.lock_backlog(name) from (select distinct unnest(part.earlier) as name order by 1) sorted;
        end if;
        perform gaia.settle_succeeded(part.subsystem, part.keys);
    end loop;
end $$;

-- Tells the leader to publish the results of publications that began between these times. A locked job stays in its row for the next call.
create or replace function gaia.recover_publications(earliest timestamptz, latest timestamptz) returns void
language plpgsql as $$
declare
    lost gaia.pull_publication;
    ended text[];
    locked text[];
begin
    for lost in select * from gaia.pull_publication where at between earliest and latest order by at limit 100 for update skip locked loop
        select array_agg(given.key) filter (where has_ended), array_agg(given.key) filter (where has_ended is null) into ended, locked
        from unnest(lost.keys) as given (key)
        cross join gaia.job_by_key(lost.subsystem, given.key)
        left join lateral (
            select finished_at is not null as has_ended from gaia.job
            where subsystem = lost.subsystem and key = given.key for no key update skip locked) free on true;
        perform gaia.publish_now(lost.subsystem, key) from unnest(ended) key;
        if locked is null then
            delete from gaia.pull_publication where id = lost.id and subsystem = lost.subsystem;
        else
            update gaia.pull_publication set keys = locked where id = lost.id and subsystem = lost.subsystem and keys <> locked;
        end if;
    end loop;
end $$;
