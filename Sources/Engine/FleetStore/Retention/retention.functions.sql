-- Retention of jobs: first their details go, and later their keys. See "The size of the ledger" in docs/scaling.md.
--
-- The index job_kept has a range for each type and each of its times, so retention reads no job that is too young. It orders a job by
-- its creation, because an index on the end would be written by every completion. Retention moves the few jobs that it finds too early:
-- to the time of their end, or out of the index until they have ended.

-- The same for all spellings of a payload. If jsonb cannot store it, or would write a number with thousands of digits, this is the hash
-- of the text.
create or replace function gaia.content_hash(payload text) returns bytea
language plpgsql immutable strict as $$
declare
    string constant text := '"(?:[^"\\]|\\.)*"';
    huge_exponent constant text := '[eE][-+]?0*[1-9][0-9]{3}';
    content text := payload;
begin
    if payload !~ huge_exponent or regexp_replace(payload, string, '', 'g') !~ huge_exponent then
        content := payload::jsonb::text;
        -- jsonb keeps the zeros at the end of a fraction.
        if content ~ '\.[0-9]*0[],}]' then
            content := regexp_replace(content, '(' || string || ')|(?:(\.[0-9]*[1-9])|\.)0+([],}])', '\1\2\3', 'g');
        end if;
    end if;
    return sha256(convert_to(content, 'UTF8'));
exception when data_exception or program_limit_exceeded then
    return sha256(convert_to(payload, 'UTF8'));
end $$;

-- Whether a payload repeats that of a job without details. For an erased job the rule is that of gaia.repeats_erased. It runs with the
-- owner's rights, for every role that can enqueue.
create or replace function gaia.repeats_removed(the_type text, is_erased boolean, hash bytea, given text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    if is_erased then
        return coalesce(hash in (sha256('{}'), gaia.content_hash(gaia.without_erased(the_type, null, given))), false);
    end if;
    return coalesce(hash in (gaia.content_hash(given), sha256(convert_to(given, 'UTF8'))), false);
end $$;

-- Whether something still needs a job that has ended, or at least its key. A cancelled job of a run can run again.
create or replace view gaia.job_need as
select j.ctid as place,
    exists (select from gaia.scheduled_job a where a.subsystem = j.subsystem and a.key = j.key offset 0)
      -- It blocks its group, or its result is not published yet.
      or exists (select from gaia.backlog b where b.key = j.key and b.subsystem = j.subsystem offset 0)
      -- A job that can still run needs the states and outputs of its upstream jobs.
      or exists (
        select from gaia.dependency d
        where d.upstream_subsystem || '/' || d.upstream_key = j.subsystem || '/' || j.key
          and (select n.state not in ('succeeded', 'cancelled')
                or n.state = 'cancelled' and n.run is not null
                  -- The dependency that closed a cycle is 'done', so no two jobs keep each other.
                  and (j.state = 'succeeded' or d.progress <> 'done' or gaia.is_not_needed(j.state, j.errors))
                  -- A job that was not needed runs again only with a job before it that has not ended well.
                  and (not gaia.is_not_needed(n.state, n.errors) or exists (
                    select from gaia.dependency e where e.subsystem = n.subsystem and e.key = n.key and e.progress <> 'done' offset 0))
            from gaia.job n where n.subsystem = d.subsystem and n.key = d.key)
        offset 0)
      -- A clean-up job waits through it for a job that can still run.
      or exists (
        select from gaia.dependency d
        where d.subsystem || '/' || d.key = j.subsystem || '/' || j.key and d.progress = 'busy'
          and (select u.finished_at is null or u.state = 'cancelled' from gaia.job u
            where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key) is not false
          and exists (
            select from gaia.dependency n where n.upstream_subsystem || '/' || n.upstream_key = j.subsystem || '/' || j.key offset 0)
        offset 0)
      -- Its schedule has not noted how it ended.
      or (j.run is not null and exists (select from gaia.cron_result r where r.run = j.run and r.checked_at < j.finished_at
        and r.check_at is not null offset 0))
      -- Its caller has no copy of its result yet.
      or (j.is_called and exists (
        select from gaia.step s where s.child_key = j.key and s.child_subsystem = j.subsystem and s.state || '' = 'waiting' offset 0))
      -- Nor have the debounced jobs that it has replaced.
      or (j.debounce is not null and exists (select from gaia.backlog b where b.subsystem = j.subsystem and b.replaced_by = j.key offset 0))
      -- The next attempt of its upstream job can enqueue jobs before it again.
      or j.state = 'cancelled' and exists (
        select from gaia.dependency d
        where d.subsystem = j.subsystem and d.key = j.key and not d.is_call and (
            select u.finished_at is null and u.claimed_at is not null from gaia.job u
            where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key)
        offset 0)
      -- As below, but only a succeeded job can stay without its details. A parent that has failed does not count, because its child
      -- can keep it too.
      or j.state <> 'succeeded' and (is_copied or strpos(j.producer, '/') > 0 and exists (
        select from gaia.job p
        where p.subsystem = split_part(j.producer, '/', 1) and p.key = substr(j.producer, strpos(j.producer, '/') + 1)
          and (p.finished_at is null or p.state = 'indeterminate')
        offset 0)) is true
    as is_needed,
    j.state = 'succeeded' and (
      -- The next attempt of its parent would enqueue it again.
      strpos(j.producer, '/') > 0 and (
        select p.state <> 'succeeded' and (p.state <> 'cancelled' or p.run is not null) from gaia.job p
        where p.subsystem = split_part(j.producer, '/', 1) and p.key = substr(j.producer, strpos(j.producer, '/') + 1))
      or is_copied)
    as is_key_needed
from gaia.job j, lateral (
    -- Only through this row does an erasure find the caller's copy of its output or error.
    select j.is_called and (j.subject is not null or j.people is not null) and exists (
        select from gaia.step s
        where s.child_key = j.key and s.child_subsystem = j.subsystem and s.output <> 'null' and (
            j.people is not null or j.subject is distinct from (select c.subject from gaia.job c where c.subsystem = s.subsystem and c.key = s.key))
        offset 0)
) caller (is_copied);

-- Deletes locked jobs with their other rows. Triggers delete their steps and logs.
create or replace function gaia.delete_jobs(places tid[]) returns void
language plpgsql as $$
begin
    with gone as (
        delete from gaia.job where ctid = any (places) returning subsystem, key
    ), cancellations as (
        -- The next job with this key must not be cancelled by an old request.
        delete from gaia.cancellation c using (select * from gone order by subsystem, key) g
        where c.subsystem = g.subsystem and c.key = g.key
    ), discarded as (
        delete from gaia.discarded_job d using (select * from gone order by subsystem, key) g
        where d.subsystem = g.subsystem and d.key = g.key
    ), dead_letters as (
        -- This job has replaced the one whose message was dead-lettered.
        delete from gaia.dead_letter m using (select * from gone order by subsystem, key) g
        where m.subsystem = g.subsystem and m.key = g.key
    ), signals as (
        delete from gaia.signal
        where ctid = any (array(
            select s.ctid from gone g, lateral (select ctid from gaia.signal where key = g.key and subsystem = g.subsystem offset 0) s))
    ), waiters as (
        delete from gaia.waiter
        where ctid = any (array(
            select w.ctid from gone g, lateral (
                select ctid from gaia.waiter where subsystem = g.subsystem and key = g.key for update skip locked) w))
    )
    delete from gaia.dependency d using gone g where d.subsystem = g.subsystem and d.key = g.key;
end $$;

-- Removes the details of locked jobs. Signals keep their keys, so that their repeats are recognised too.
create or replace function gaia.remove_details(places tid[]) returns void
language plpgsql as $$
begin
    with emptied as (
        update gaia.job
        set details_removed = true, payload = '', output = null, progress = null, steps = 0, steps_started = 0, step_bytes = 0,
            reviews = 0, postponed_to = null,
            -- A feature may have blanked the payload. Then only the old hash stands for it.
            payload_hash = case when payload_hash <> sha256(convert_to(payload, 'UTF8')) then payload_hash else gaia.content_hash(payload) end
        where ctid = any (places)
        returning subsystem, key
    ), steps as (
        delete from gaia.step
        where ctid = any (array(
            select s.ctid from emptied e, lateral (select ctid from gaia.step where key = e.key and subsystem = e.subsystem offset 0) s))
    ), logs as (
        delete from gaia.job_log
        where ctid = any (array(
            select l.ctid from emptied e, lateral (select ctid from gaia.job_log where key = e.key and subsystem = e.subsystem offset 0) l))
    )
    update gaia.signal set payload = null
    where ctid = any (array(
        select s.ctid from emptied e, lateral (select ctid from gaia.signal where key = e.key and subsystem = e.subsystem offset 0) s));
end $$;

-- Deals with the next jobs of one range of job_kept, from `start` on. Their time is `span`, and that of their keys `key_span`. `next` is
-- the start of the next call, or null if no job is left. Locked jobs are left to the next round.
create or replace function gaia.retain(
    the_type text, the_kept_as text, span interval, key_span interval, start timestamptz, out deleted integer, out next timestamptz)
language plpgsql as $$
declare
    jobs_max constant integer := 500;
    -- Steps, log lines and pieces of 25 bytes. Without this bound, a call for large jobs would time out in every round.
    weight_max constant integer := 100000;
    -- Most jobs end this soon after their creation. They are then due at the first look.
    slack constant interval := least(span / 2, '30 seconds');
    places tid[];
    kept_runs text[];
    verdicts record;
begin
    select array_agg(place) filter (where before < weight_max),
        case when count(*) = jobs_max or max(before) >= weight_max then max(kept_from) filter (where before < weight_max) end
    into places, next
    from (
        select place, kept_from, sum(weight) over (rows unbounded preceding) - weight as before
        from (
            select ctid as place, kept_from, steps + (octet_length(payload) + coalesce(octet_length(output), 0) + step_bytes) / 25 + coalesce((
                select least(number, 2000) from gaia.job_log where key = j.key and subsystem = j.subsystem order by number desc limit 1
            ), 0) as weight
            from gaia.job j
            where type collate "C" = the_type and kept_as collate "C" = the_kept_as and kept_from >= start and kept_from < now() - span - slack
            order by kept_from
            limit jobs_max
            for update of j skip locked
        ) locked
    ) weighed;
    deleted := 0;
    if places is null then
        return;
    end if;
    -- A run is one unit. Its jobs stay until the time of each of them is over.
    with marked as (
        update gaia.job set outlived = true
        where ctid = any (places) and run is not null and not outlived and state <> 'indeterminate' and finished_at < now() - key_span
        returning ctid
    )
    select places || array(select ctid from marked) into places;
    kept_runs := array(
        select run from (select distinct run from gaia.job where ctid = any (places) and outlived offset 0) r where gaia.is_run_kept(run));

    select array_agg(place) filter (where verdict = 'early') as early, array_agg(place) filter (where verdict = 'needed') as needed,
        array_agg(place) filter (where verdict = 'key') as keys, array_agg(place) filter (where verdict = 'details') as details
    into verdicts
    from (
        select ctid as place, case
            when state not in ('succeeded', 'discarded', 'cancelled') or finished_at >= now() - span then 'early'
            when (select n.is_needed from gaia.job_need n where n.place = j.ctid) then 'needed'
            when finished_at >= now() - key_span then 'details'
            when run = any (kept_runs) then case when state = 'succeeded' and not details_removed then 'details' else 'needed' end
            when (select n.is_key_needed from gaia.job_need n where n.place = j.ctid) is not true then 'key'
            when details_removed then 'needed'
            else 'details' end as verdict
        from gaia.job j where ctid = any (places)
        offset 0
    ) judged;
    update gaia.job set reviews = 0 where ctid = any (verdicts.early);
    -- The pause doubles, from 10 seconds to about a day.
    update gaia.job
    set reviews = least(coalesce(reviews, 0) + 1, 13), postponed_to = now() - span - slack + interval '10 seconds' * 2 ^ coalesce(reviews, 0)
    where ctid = any (verdicts.needed);
    perform gaia.remove_details(verdicts.details), gaia.delete_jobs(verdicts.keys);
    deleted := coalesce(cardinality(verdicts.keys), 0);
end $$;

revoke execute on function gaia.delete_jobs, gaia.remove_details, gaia.retain from public;
