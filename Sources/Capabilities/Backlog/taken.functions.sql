-- How the jobs that were picked for remote workers are claimed. Such a worker has no delivery, so its row in the backlog names the owner.

-- About how much a remote worker gets for a job. There is always one row. Use it in `from`, where PostgreSQL inlines it.
create or replace function gaia.claim_bytes(the_subsystem text, the_key text, payload text) returns table (bytes bigint)
language sql stable as $$ select octet_length(payload) + bytes from gaia.recorded_bytes(the_subsystem, the_key) $$;

-- Discards those of these locked jobs whose senders lack a grant: see gaia.discard_ungranted. Returns whether there was one.
create or replace function gaia.discard_ungranted_picks(the_subsystem text, keys text[]) returns boolean
language plpgsql as $$
begin
    return (
        -- A job that has begun its steps must be able to finish or undo them.
        select bool_or(case when terms.has_steps then false
            else gaia.discard_ungranted(job, array_remove(array[declared.schema, owner.types ->> job.type], null)) end)
        from unnest(keys) as marked (key)
        cross join gaia.job_by_key(the_subsystem, marked.key) job
        cross join gaia.terms_of_start(job.subsystem, job.key) terms
        cross join gaia.backlog_by_key(the_subsystem, marked.key) entry
        cross join lateral (select types from gaia.worker where id = entry.worker offset 0) owner
        left join lateral (select schema from gaia.job_type where name = job.type offset 0) declared on true) is true;
end $$;

-- Claims jobs for remote workers, which take them from the backlog. Each job whose backlog row is 'taken' is claimed for the epoch in that
-- row. Returns the keys of the jobs that now run in those epochs, in the given order. Repeating the call changes nothing.
-- The other jobs have ended, cannot start, or are locked. The caller must hand back or remove their backlog rows.
-- - attempts_max: the default if neither the job nor its row in gaia.job_type has one.
-- - repeatable: false if no job of the subsystem can be repeated.
-- - bytes_max: if the jobs together have this gaia.claim_bytes or more, we claim none of them, and return null.
create or replace function gaia.claim_taken(
    the_subsystem text, keys text[], attempts_max integer default 10, repeatable boolean default true, bytes_max bigint default null)
returns text[]
language plpgsql as $$
#variable_conflict use_column
declare
    places constant tid[] := array(
        select (select ctid from gaia.job where subsystem = the_subsystem and key = given.key for no key update skip locked)
        from unnest(keys) as given (key));
    -- Its arrays have one element for each job that can start, or that runs in its epoch already. The latter has a null in `places`.
    chosen record;
    started text[];
begin
    select array_agg(job.key) as keys, array_agg(case when not is_own then place end) as places, array_agg(entry.worker) as workers,
        array_agg(entry.epoch) as epochs, array_agg(owner.release) as releases, array_agg(entry.must_run_alone) as are_alone,
        array_agg(coalesce(declared.attempts_max, claim_taken.attempts_max, 10)) as attempts_max,
        array_agg(claim_taken.repeatable is not false and declared.repeatable is not false) as are_repeatable, sum(bytes) as bytes,
        bool_or(job.state = 'running' and not is_own) as is_any_running,
        array_agg(job.key) filter (where case when needs_grants then
            strpos(concat(declared.schema, owner.types ->> entry.type), '"gaia-') > 0 end) as marked_keys
    into chosen
    from unnest(keys, places) as given (key, place)
    cross join gaia.backlog_by_key(the_subsystem, given.key) entry
    cross join lateral (
        select release, types from gaia.worker where id = entry.worker and epoch = entry.epoch and state <> 'gone' offset 0) owner
    cross join lateral (
        select key, state, is_own, bytes,
            state <> 'running' and coalesce(sender, producer) ^@ any (array['gaia http ', 'sql ']) as needs_grants
        from gaia.job, gaia.claim_bytes(job.subsystem, job.key, job.payload),
            lateral (select state = 'running' and worker = entry.worker and epoch = entry.epoch) claim (is_own)
        where job.ctid = given.place and (is_own or gaia.is_takeable(job))
        offset 0) job
    left join lateral (select attempts_max, repeatable, schema from gaia.job_type where name = entry.type offset 0) declared on true
    where entry.state = 'taken';
    if chosen.bytes >= bytes_max then
        return null;
    end if;
    if chosen.marked_keys is not null then
        if gaia.discard_ungranted_picks(the_subsystem, chosen.marked_keys) then
            return gaia.claim_taken(the_subsystem, keys, claim_taken.attempts_max, claim_taken.repeatable, bytes_max);
        end if;
    end if;
    started := array(
        select key from unnest(gaia.claim_locked(
            chosen.places, chosen.workers, chosen.epochs, chosen.releases, chosen.attempts_max, chosen.are_repeatable, chosen.are_alone,
            chosen.is_any_running))
        where state = 'running');
    if cardinality(started) = cardinality(chosen.keys) then
        return chosen.keys;
    end if;
    return array(select key from unnest(chosen.keys, chosen.places) as given (key, place) where place is null or key = any (started));
end $$;
