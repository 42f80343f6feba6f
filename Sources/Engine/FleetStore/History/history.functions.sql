-- The history of jobs.
--
--   successes, waits and run times ── added up by each process ── SQL.addHistory ──┐
--   all other outcomes ── a trigger, in the transaction that writes them ──────────┴─▶ gaia.history_entry ── leader ─▶ gaia.history
--
-- So a success costs no extra write, and a process that is killed loses only counts of successes and times, never a failure.

-- Adds two histograms. Each array element packs a bucket's number and its count as count * 256 + bucket.
create or replace function gaia.add_buckets(these bigint[], those bigint[]) returns bigint[]
language plpgsql immutable strict as $$
begin
    return array(select sum(packed >> 8)::bigint << 8 | (packed & 255) from unnest(these || those) packed group by packed & 255);
end $$;
create or replace aggregate gaia.sum_buckets(bigint[]) (sfunc = gaia.add_buckets, stype = bigint[]);

-- The latest 10,000 entries that the leader has not added to gaia.history yet. Queries for charts include them to be up to date.
-- If you change the limit, change it in `SQL.historyClock` too.
create or replace view gaia.history_pending as select * from gaia.history_entry order by id desc limit 10000;

-- Adds one to the history's count of jobs with this type and outcome.
create or replace function gaia.count_outcome(the_type text, state text) returns void
language plpgsql as $$
begin
    insert into gaia.history_entry (type, succeeded, retried, discarded, cancelled, indeterminate)
    values (
        left(the_type, 120), (state = 'succeeded')::integer, (state = 'retrying')::integer, (state = 'discarded')::integer,
        (state = 'cancelled')::integer, (state = 'indeterminate')::integer);
end $$;

-- Records the release of a worker for each of its subsystems. A subsystem keeps its latest 200 releases.
create or replace function gaia.note_release() returns trigger
language plpgsql as $$
begin
    insert into gaia.release (subsystem, name) select distinct served, left(new.release, 200) from unnest(new.subsystems) served
    order by served on conflict do nothing;
    if found then
        delete from gaia.release
        where (subsystem, name) in (
            select surplus.* from unnest(new.subsystems) served, lateral (
                select subsystem, name from gaia.release where subsystem = served order by at desc offset 200) surplus);
    end if;
    return null;
end $$;
create or replace trigger worker_release after insert or update of release on gaia.worker
for each row when (new.release is not null) execute function gaia.note_release();

-- How many jobs of a type or subsystem have succeeded in the last `steps` minutes (60), hours (3600) or days, including the current one.
create or replace function gaia.recent_successes(the_scope text, step_seconds integer, steps integer) returns bigint
language sql stable as $$
    select coalesce(sum(succeeded), 0)::bigint
    from make_interval(secs => step_seconds) step, generate_series(0, steps - 1) steps_ago, lateral (
        select succeeded from gaia.history
        where step_s = step_seconds and at = date_bin(step, now(), 'epoch') - steps_ago * step and scope = the_scope
        limit 1) stored
$$;
