-- Bulk actions: retry, cancel or drop the jobs that match a filter.
--
--   counting ─▶ ready ─▶ running ─▶ done
--       │         │       │ ▲  └──▶ stopped
--       ▼         ▼       ▼ │         ▲
--        abandoned       failed ──────┘
--
-- Counting stores the matches in gaia.bulk_job. The leader deletes each row in the transaction that acts on its job. So an action
-- reaches only the jobs that it has counted, and each at most once.

-- A payload with the members of a patch, in the form of `RawJSON`. Null without a patch, or if PostgreSQL cannot read one of them.
create or replace function gaia.patched(payload text, patch text) returns text
language plpgsql immutable strict as $$
begin
    return (
        select '{' || coalesce(string_agg(to_json(key) || ':' || value::text, ',' order by key collate "C"), '') || '}'
        from (
            select * from json_each(payload::json) where key <> all (array(select json_object_keys(patch::json)))
            union all
            select * from json_each(patch::json)) members);
exception when data_exception or program_limit_exceeded then
    return null;
end $$;

-- Whether a patch has a string that is this person's id.
create or replace function gaia.patch_names(patch text, person text) returns boolean
language sql stable as $$
    select strpos(patch, to_json(person)::text) > 0 or strpos(patch, to_json('user:' || person)::text) > 0
$$;

-- Why an action leaves a job alone: 'clean-up', 'dropped', 'unpatchable', the job's state, or a reason of gaia.retry_objection. Null if none.
-- `compensated` comes from gaia.compensated, which reads a workflow once for a whole batch.
create or replace function gaia.bulk_objection(a gaia.bulk_action, j gaia.job, compensated text[]) returns text
language sql stable as $$
    select case
        when a.verb = 'cancel' then
            case when j.finished_at is not null then j.state when j.is_cleanup and not a.includes_cleanup then 'clean-up' end
        when a.verb = 'drop' then case when j.state <> 'discarded' then j.state when gaia.is_given_up(j) then 'dropped' end
        else coalesce(
            (gaia.retry_objection(j, false, compensated)).reason,
            case when a.patch is not null and gaia.patched(j.payload, a.patch) is null then 'unpatchable' end)
    end
$$;

-- The order of an action. A job is cancelled before the jobs whose end would let it start. Jobs are retried in the order of their failures,
-- or for a group in that of their sending. Clean-up jobs come last.
create or replace function gaia.bulk_place(verb text, j gaia.job) returns bigint[]
language sql stable as $$
    select case
        when verb <> 'cancel' then array[
            j.is_cleanup::integer, gaia.microseconds(case when j.group_name is null then j.finished_at else j.created_at end),
            coalesce(j.group_position, 0)]
        when j.group_name is not null then coalesce(
            (select array[2, -position] from gaia.backlog b where b.key = j.key and b.subsystem = j.subsystem), '{0}')
        else array[
            case when j.waits_for in ('jobs', 'step') then 1
                when j.state <> 'running' then 3 else 4 end,
            -gaia.microseconds(j.created_at)] end
$$;

create or replace function gaia.add_counts(counts jsonb, more jsonb) returns jsonb
language sql immutable as $$
    select counts || coalesce(jsonb_object_agg(key, value::bigint + coalesce((counts ->> key)::bigint, 0)), '{}') from jsonb_each_text(more)
$$;

-- The number of other jobs that cannot run unless these jobs succeed, directly or through others. Jobs are written as SUBSYSTEM/KEY.
create or replace function gaia.count_downstream(jobs text[], at_most integer) returns bigint
language sql stable as $$
    with recursive reached (job) as (
        select unnest(jobs)
        union
        select d.job from reached n, lateral (
            select subsystem || '/' || key as job from gaia.open_dependency
            where upstream_subsystem || '/' || upstream_key = n.job and not always offset 0) d)
    select count(*) from (select from reached offset (select count(distinct job) from unnest(jobs) job) limit at_most) r
$$;

-- Adds the matches that the search has found from `the_cursor` on. `next_cursor` is null at its end. A repeat changes nothing.
create or replace function gaia.bulk_count(the_id text, the_cursor text, next_cursor text, subsystems text[], keys text[]) returns void
language plpgsql as $$
declare
    jobs_max constant integer := 1000000;
    followed_max constant integer := 10000;
    a gaia.bulk_action;
    compensated text[];
begin
    select * into a from gaia.bulk_action where id = the_id and state = 'counting' and search_cursor = the_cursor for update;
    if not found then
        return;
    end if;
    compensated := array(select job from gaia.compensated(
        array(select s || '/' || k from unnest(subsystems, keys) n (s, k) where a.verb = 'retry'), '{}'));
    with matched as materialized (
        select j.* from unnest(subsystems, keys) n (subsystem, key), lateral (
            select subsystem, key, type, state, subject, coalesce(retried_at, created_at) as since,
                gaia.bulk_objection(a, j, compensated) as objection, gaia.bulk_place(a.verb, j) as place
            from gaia.job j where subsystem = n.subsystem and key = n.key offset 0) j
    ), taken as materialized (
        select * from matched where objection is null limit jobs_max - a.jobs
    ), stored as (
        insert into gaia.bulk_job select a.id, place, subsystem, key, since from taken on conflict do nothing
    )
    select a.jobs + (select count(*) from taken), a.jobs + (select count(*) from matched where objection is null) > jobs_max,
        a.longer_subjects + (select count(*) from taken where subject <> nullif(a.filter ->> 'subject', '')),
        array(select unnest(a.types) union select type from taken order by 1),
        gaia.add_counts(a.states, (select jsonb_object_agg(state, n) from (select state, count(*) n from taken group by 1) s)),
        gaia.add_counts(a.left_alone, (
            select jsonb_object_agg(objection, n) from (select objection, count(*) n from matched where objection is not null group by 1) s)),
        a.examples || (
            select coalesce(jsonb_object_agg(
                objection, jsonb_path_query_array(coalesce(a.examples -> objection, '[]') || names, '$[0 to 4]')), '{}')
            from (
                select objection, jsonb_agg(subsystem || '/' || key order by subsystem, key) as names from matched
                where objection is not null and a.verb = 'retry' group by 1) s)
    into a.jobs, a.is_cut, a.longer_subjects, a.types, a.states, a.left_alone, a.examples;
    if next_cursor is null or a.is_cut then
        a.state := 'ready';
        if a.verb <> 'retry' and a.jobs <= followed_max then
            a.downstream := gaia.count_downstream(
                array(select subsystem || '/' || key from gaia.bulk_job where action = a.id), followed_max);
        end if;
        -- Somebody can search for a person who is erased already.
        if gaia.erased_among(array[a.filter ->> 'subject']) <> '{}' then
            a.filter := null;
        end if;
    end if;
    update gaia.bulk_action
    set (state, filter, jobs, is_cut, types, states, left_alone) = (a.state, a.filter, a.jobs, a.is_cut, a.types, a.states, a.left_alone),
        longer_subjects = a.longer_subjects, downstream = a.downstream, examples = a.examples,
        search_cursor = case a.state when 'counting' then next_cursor else '' end, changed_at = now()
    where id = a.id;
end $$;

-- What a retry makes of a job of its wave: 'passed', 'failed', 'busy', or 'unknown' if it shows nothing about the cause.
create or replace function gaia.wave_verdict(a gaia.bulk_action, j gaia.job) returns text
language sql stable as $$
    select case
        when j.state = 'succeeded' then 'passed'
        when j.state = 'cancelled' then 'unknown'
        when j.finished_at is not null then 'failed'
        -- Until a job has passed, one failed attempt shows that the cause is not fixed. Later, some of many attempts fail by chance.
        when j.state = 'retrying' and (a.passed = 0 or a.continues) then 'failed'
        -- It can be behind a job that a later wave retries.
        when j.state = 'queued' and j.group_name is not null and gaia.progress_of(j.subsystem, j.key) = 'stopped' then 'unknown'
        -- A step can wait for days.
        when j.state = 'scheduled' and (
            select wait = 'sleeping' and j.not_before > now() + '1 minute' or wait is not null and j.retried_at < now() - interval '1 minute'
            from gaia.wait_of(j.subsystem, j.key, j.waits_for) wait) then 'passed'
        else 'busy' end
$$;

-- Acts on the next jobs of a running action: a wave of a retry when the last one has ended, and otherwise a batch. It skips
-- locked jobs. A retry also needs the jobs that were cancelled because of them, and leaves its wave to a later round if one stays locked.
-- Returns whether it has got further.
create or replace function gaia.bulk_advance(the_id text, the_term bigint) returns boolean
language plpgsql set lock_timeout = '200ms' as $$
declare
    batch_max constant integer := 625;
    a gaia.bulk_action;
    old gaia.bulk_action;
    one record;
    j gaia.job;
    room integer;
    failed text[];
    compensated text[];
    rows_done tid[] := '{}';
    subsystems text[] := '{}';
    keys text[] := '{}';
    payloads text[] := '{}';
    -- Groups with a locked job, as SUBSYSTEM/GROUP. Their other jobs must wait for it, to keep the order.
    held text[] := '{}';
begin
    select * into a from gaia.bulk_action
    where id = the_id and state in ('running', 'failed') and exists (select from gaia.leader where term = the_term)
    for update skip locked;
    if not found then
        return false;
    end if;
    old := a;
    -- The database has gone back in time, so jobs that look discarded may have been retried, and have had their effect.
    if a.verb = 'retry' and (gaia.may_have_ended(~(1::bigint << 63))
        or exists (select from gaia.timeline where cause in ('failover', 'restore') and noticed_at > a.created_at)) then
        update gaia.bulk_action set state = 'stopped', changed_at = now() where id = a.id;
        insert into gaia.operator_action (actor, verb, target, outcome)
        values ('dispatcher', 'stop bulk action', a.id, 'Stopped after a failover or a restore. Its other jobs may have run already.');
        return false;
    elsif a.state = 'failed' then
        return false;
    end if;
    select coalesce(array_agg(job order by n) filter (where verdict = 'busy'), '{}'),
        array_agg(job order by n) filter (where verdict = 'failed'), a.passed + count(*) filter (where verdict = 'passed')
    into a.wave, failed, a.passed
    from unnest(old.wave) with ordinality w (job, n), lateral (
        select gaia.wave_verdict(old, o) as verdict from gaia.job o
        where subsystem = split_part(job, '/', 1) and key = substr(job, strpos(job, '/') + 1) offset 0) v;
    if failed is not null then
        a.failures := a.failures + cardinality(failed);
        a.failed_job := failed[1];
        a.state := case when a.continues then 'running' else 'failed' end;
    end if;

    if a.state = 'running' and a.wave = '{}' then
        -- Waves of 1, 5, 25 … jobs.
        room := least(batch_max, a.jobs - a.changed - a.skipped,
            case when a.verb = 'retry' then 1 + 4 * case when a.continues then a.changed else a.passed end end);
        compensated := array(select job from gaia.compensated(array(
            select subsystem || '/' || key from gaia.bulk_job where action = a.id and a.verb = 'retry'
            order by place, subsystem, key limit 4 * batch_max), '{}'));
        for one in select ctid, * from gaia.bulk_job where action = a.id order by place, subsystem, key limit 4 * batch_max loop
            exit when cardinality(keys) = room or a.changed + a.skipped = a.jobs;
            select * into j from gaia.job where subsystem = one.subsystem and key = one.key for no key update skip locked;
            if not found then
                select * into j from gaia.job where subsystem = one.subsystem and key = one.key;
                if found then
                    held := held || (j.subsystem || '/' || j.group_name);
                    continue;
                end if;
            end if;
            continue when j.subsystem || '/' || j.group_name = any (held);
            if coalesce(j.retried_at, j.created_at) is distinct from one.since or gaia.bulk_objection(a, j, compensated) is not null then
                a.skipped := a.skipped + 1;
            else
                if a.verb = 'cancel' and not gaia.cancel_at_once(j.subsystem, j.key, a.reason, is_decision => true) then
                    held := held || (j.subsystem || '/' || j.group_name);
                    continue;
                elsif a.verb = 'drop' then
                    delete from gaia.discarded_job where subsystem = j.subsystem and key = j.key;
                end if;
                a.changed := a.changed + 1;
                subsystems := subsystems || j.subsystem;
                keys := keys || j.key;
                payloads := payloads || gaia.patched(j.payload, a.patch);
            end if;
            rows_done := rows_done || one.ctid;
        end loop;
        if not found then
            a.state := 'done';
        end if;
        delete from gaia.bulk_job where ctid = any (rows_done);
        if a.verb = 'retry' and keys <> '{}' then
            perform gaia.run_again(subsystems, keys, false, '{}', 'run again by an operator, with the bulk action ' || a.id, payloads);
            a.wave := array(select s || '/' || k from unnest(subsystems, keys) n (s, k));
            a.waves := a.waves + 1;
        elsif a.changed + a.skipped = a.jobs then
            a.state := 'done';
        end if;
    end if;
    if a is not distinct from old then
        return false;
    end if;
    update gaia.bulk_action
    set (state, changed, skipped, passed, failures, failed_job, waves, wave)
        = (a.state, a.changed, a.skipped, a.passed, a.failures, a.failed_job, a.waves, a.wave), changed_at = now()
    where id = a.id;
    return rows_done <> '{}';
exception when lock_not_available then
    return false;
end $$;

-- Ends actions that nobody has started or continued, and deletes some rows that ended actions no longer need. Returns whether more are left.
create or replace function gaia.bulk_tidy(the_term bigint) returns boolean
language plpgsql as $$
declare
    rows_max constant integer := 10000;
    ended text;
    deleted integer;
begin
    if not exists (select from gaia.leader where term = the_term) then
        return false;
    end if;
    update gaia.bulk_action set state = case state when 'failed' then 'stopped' else 'abandoned' end
    where has_rows and (state in ('counting', 'ready') and changed_at < now() - interval '1 hour'
        or state = 'failed' and changed_at < now() - interval '7 days');
    -- A retry from before a failover or a restore must not be offered for continuing. gaia.bulk_advance stops it, and says why.
    perform gaia.bulk_advance(id, the_term) from gaia.bulk_action
    where has_rows and state = 'failed'
      and created_at < (select max(noticed_at) from gaia.timeline where cause in ('failover', 'restore'));
    select id into ended from gaia.bulk_action where has_rows and state in ('done', 'stopped', 'abandoned') limit 1;
    if not found then
        return false;
    end if;
    delete from gaia.bulk_job where ctid = any (array(select ctid from gaia.bulk_job where action = ended limit rows_max));
    get diagnostics deleted = row_count;
    if deleted < rows_max then
        delete from gaia.bulk_action where id = ended and state = 'abandoned';
        -- The reason and the patch can name a person, and no erasure would find them here.
        update gaia.bulk_action set has_rows = false, reason = default, patch = null where id = ended;
    end if;
    return true;
end $$;

revoke execute on function gaia.bulk_count, gaia.bulk_advance, gaia.bulk_tidy from public;
