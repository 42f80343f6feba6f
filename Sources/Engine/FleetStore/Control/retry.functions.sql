-- Retry: runs jobs again that are discarded, cancelled or indeterminate. It is the one verb for a job, a run and a filter.
--
-- gaia.judge_retry decides what runs, for the plan that an operator sees first, for the retry itself, and for advice. The rules
-- are 1, 2 and 5 of docs/guarantees.md: what has succeeded is kept, and a decision stands.

-- What is added to an idempotency key after a retry has changed the payload (with the name ''), or has repeated a step.
create or replace function gaia.revision_suffix(revisions jsonb, name text) returns text
language sql immutable as $$ select coalesce('~' || (revisions ->> name), '') $$;

-- Gives these names a new revision. It is random, so that the new key is not that of another job, such as 'order~2'.
create or replace function gaia.with_revision(revisions jsonb, names text[]) returns jsonb
language sql as $$
    select coalesce(revisions, '{}') || coalesce(jsonb_object_agg(name, 100000000 + floor(random() * 900000000)::integer), '{}')
    from unnest(names) name
$$;

-- Whether a step has failed, and the handler went on to another step. That is a decision, so the failure stands.
create or replace function gaia.is_caught(s gaia.step, steps integer) returns boolean
language sql immutable as $$ select coalesce(s.steps_before < steps, false) $$;

-- Whether the handler has caught the failure of this step, has run other steps such as a refund, and has then failed with the same error.
create or replace function gaia.is_thrown_again(j gaia.job, s gaia.step) returns boolean
language sql stable as $$
    select j.state = 'discarded' and gaia.is_caught(s, j.steps) and coalesce(case
        when s.kind = 'step' then error ->> 'code' in (s.output::json ->> 'code', 'step.failed')
            and strpos(error ->> 'message', s.output::json ->> 'message') > 0
        else error ->> 'code' in ('call.failed', 'signal.timed-out') and strpos(error ->> 'message', '''' || s.name || '''') > 0 end, false)
    from (select j.errors -> -1) last (error)
$$;

-- Whether a person has given a job up: cancelled it, dropped it, or resolved it as discarded.
create or replace function gaia.is_given_up(j gaia.job) returns boolean
language plpgsql stable as $$
begin
    return case j.state
        when 'cancelled' then exists (select from gaia.cancellation where subsystem = j.subsystem and key = j.key and is_decision)
        when 'discarded' then not exists (select from gaia.discarded_job where subsystem = j.subsystem and key = j.key)
        else false end;
end $$;

-- Whether a job that must not be repeated was cancelled while its handler ran.
create or replace function gaia.may_have_run(j gaia.job) returns boolean
language sql immutable as $$ select j.state = 'cancelled' and not j.repeatable and coalesce(j.errors -> -1 ->> 'worker', '') <> '' $$;

-- Whether a caller still wants the result of a child: it waits for it, or has stopped with it and would call it again in a retry.
-- With `heeds_people`, a caller that a person has given up wants nothing.
create or replace function gaia.is_wanted(child gaia.job, heeds_people boolean) returns boolean
language plpgsql stable as $$
declare
    one gaia.step;
    caller gaia.job;
begin
    for one in select * from gaia.step where child_key = child.key and child_subsystem = child.subsystem loop
        select * into caller from gaia.job where subsystem = one.subsystem and key = one.key;
        continue when caller.state = 'succeeded' or gaia.is_caught(one, caller.steps)
            or caller.finished_at is null and one.finished_at is not null or heeds_people and gaia.is_given_up(caller);
        if caller.finished_at is null or not caller.is_child then
            return true;
        elsif gaia.is_wanted(caller, heeds_people) then
            return true;
        end if;
    end loop;
    return false;
end $$;

-- Why a job cannot run again, as far as that depends only on itself and on its children. `other` names the step, job or run in the way.
-- - is_named: the operator has named this job, which overrides decisions.
-- - repeat: the steps that the operator has named.
-- - lifted_run: a run whose cancellation the retry ends.
create or replace function gaia.own_objection(
    j gaia.job, is_named boolean, repeat text[], lifted_run text, out reason text, out other text)
language plpgsql stable as $$
declare
    -- It has failed while it undid its steps. The retry lets it finish that.
    goes_on_undoing constant boolean := j.is_undoing and j.state <> 'cancelled';
    one gaia.step;
    child gaia.job;
begin
    reason := case
        when j.finished_at is null or j.state = 'succeeded' then j.state
        when j.erased and (j.payload = '{}' or j.errors -> -1 ->> 'code' = 'erased') then 'erased'
        when j.details_removed then 'details-removed'
        when j.outlived and not gaia.is_run_kept(j.run) then 'outlived'
        when j.run is distinct from lifted_run and not goes_on_undoing and gaia.run_cancel_reason(j.run, j.is_cleanup) is not null
            then 'run-cancelled'
        when is_named then null
        when j.state = 'indeterminate' then j.state
        when gaia.is_given_up(j) then case j.state when 'cancelled' then 'decided' else 'dropped' end
        when gaia.may_have_run(j) then 'may-have-run' end;
    other := case when reason = 'run-cancelled' then j.run end;
    if reason is not null or j.steps = 0 then
        return;
    end if;
    for one in select * from gaia.step where key = j.key and subsystem = j.subsystem and state <> 'succeeded' order by number loop
        if not is_named and gaia.is_thrown_again(j, one) then
            select 'handled', one.name into reason, other;
            return;
        end if;
        if one.name <> all (repeat) then
            reason := case
                when one.state = 'started' then 'step-indeterminate'
                when one.state = 'cancelled' and gaia.is_caught(one, j.steps) and not goes_on_undoing then 'undone' end;
            if reason is not null then
                other := one.name;
                return;
            end if;
            continue when gaia.is_caught(one, j.steps) or one.state = 'cancelled' and goes_on_undoing;
        end if;
        select * into child from gaia.job
        where subsystem = one.child_subsystem and key = one.child_key and state in ('discarded', 'cancelled');
        continue when not found;
        if (gaia.own_objection(child, false, '{}', lifted_run)).reason is not null then
            select 'child', child.subsystem || '/' || child.key into reason, other;
            return;
        end if;
    end loop;
end $$;

-- The jobs for whose failure an on_failure job has begun, such as a refund, each with that job. It finds them for the given jobs, and may
-- return others too. Jobs are written as SUBSYSTEM/KEY. The on_failure jobs in `repeat` do not count.
create or replace function gaia.compensated(jobs text[], repeat text[]) returns table (job text, other text)
language sql stable as $$
    with recursive later (job, is_on_failure) as (
        select unnest(jobs), false
        union
        select d.* from later n, lateral (
            select subsystem || '/' || key, on_failure from gaia.dependency
            where upstream_subsystem || '/' || upstream_key = n.job offset 0) d
    ), earlier (subsystem, key, other, is_first) as (
        select j.subsystem, j.key, n.job, true from later n, lateral (
            select subsystem, key from gaia.job j
            where subsystem = split_part(n.job, '/', 1) and key = substr(n.job, strpos(n.job, '/') + 1) and gaia.has_begun(j)
              and (attempt > 0 or steps > 0)
            offset 0) j
        where n.is_on_failure and n.job <> all (repeat)
        union
        select d.*, n.other, false from earlier n, lateral (
            select upstream_subsystem, upstream_key from gaia.dependency d
            where subsystem = n.subsystem and key = n.key and (on_failure or not n.is_first)
              and (select state <> 'succeeded' from gaia.job u where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key)
            offset 0) d
    )
    select subsystem || '/' || key, min(other) from earlier where not is_first group by 1
$$;

-- The cancelled or dropped jobs that a job needs, as SUBSYSTEM/KEY. It would be cancelled again, unless they run again too.
create or replace function gaia.lost_upstreams(the_subsystem text, the_key text) returns setof text
language sql stable as $$
    select upstream_subsystem || '/' || upstream_key from gaia.dependency d
    where subsystem = the_subsystem and key = the_key and not always and not is_call and state <> 'met' and (
        select (u.state = 'cancelled' or gaia.is_given_up(u)) and (d.plan_token <= u.waited_token) is not true
        from gaia.job u where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key)
    offset 0
$$;

-- gaia.own_objection for a job that a retry begins with. It also objects if nobody needs the job.
create or replace function gaia.first_objection(j gaia.job, is_named boolean, repeat text[], lifted_run text, out reason text, out other text)
language plpgsql stable as $$
begin
    select * into reason, other from gaia.own_objection(j, is_named, repeat, lifted_run);
    if reason is null and gaia.is_not_needed(j.state, j.errors) then
        reason := 'not-needed';
    elsif reason is null and j.is_child and not is_named and not gaia.is_wanted(j, true) then
        select 'caught', j.producer into reason, other;
    end if;
end $$;

-- Decides about these jobs, and about those that were cancelled only because of them. A job without a reason runs again. `repeat` has
-- steps of a named job, or else jobs. The other arguments are those of gaia.own_objection.
create or replace function gaia.judge_retry(subsystems text[], keys text[], is_named boolean, repeat text[], lifted_run text)
returns table (subsystem text, key text, reason text, other text)
language plpgsql stable set enable_seqscan = off set enable_hashjoin = on set jit = off as $$
#variable_conflict use_column
begin
    return query
    with recursive reached (subsystem, key, reason, other) as (
        select n.subsystem, n.key, case when is_named or n.subsystem || '/' || n.key <> all (repeat) then v.reason end, v.other
        from unnest(subsystems, keys) n (subsystem, key), lateral (
            select o.* from gaia.job j, gaia.first_objection(j, is_named, repeat, lifted_run) o
            where j.subsystem = n.subsystem and j.key = n.key offset 0) v
        union
        select d.subsystem, d.key, v.reason, v.other
        from reached n, lateral (
            select subsystem, key from gaia.dependency
            where upstream_subsystem || '/' || upstream_key = n.subsystem || '/' || n.key and not is_call offset 0) d,
            lateral (
                select o.* from gaia.job j, gaia.own_objection(j, false, '{}', lifted_run) o
                where j.subsystem = d.subsystem and j.key = d.key and j.state = 'cancelled' offset 0) v
        where n.reason is null
    ), judged as materialized (
        select distinct on (job) r.subsystem, r.key, job,
            coalesce(r.reason, case when c.other is not null then 'compensated' end) as reason,
            case when r.reason is null then c.other else r.other end as other
        from (select *, subsystem || '/' || key as job from reached) r
        left join gaia.compensated(array(select subsystem || '/' || key from reached where reason is null and not is_named), repeat) c
            using (job)
        order by job, r.reason nulls first
    ), needs as materialized (
        select n.job, upstream from judged n, gaia.lost_upstreams(n.subsystem, n.key) upstream where n.reason is null
    ), stuck (job, upstream) as (
        select * from needs where upstream not in (select job from judged where reason is null)
        union
        select needs.* from stuck join needs on needs.upstream = stuck.job
    )
    select n.subsystem, n.key, coalesce(n.reason, case when s.upstream is not null then 'upstream' end), coalesce(s.upstream, n.other)
    from judged n left join (select job, min(upstream) as upstream from stuck group by job) s using (job);
end $$;

-- What gaia.judge_retry says about this job alone. The reason is null if the job would run again. A caller with many jobs passes what
-- gaia.compensated says about them.
create or replace function gaia.retry_objection(
    j gaia.job, is_named boolean, compensated text[] default null, out reason text, out other text)
language plpgsql stable as $$
begin
    select * into reason, other from gaia.first_objection(j, is_named, '{}', null);
    if reason is null then
        select 'upstream', min(upstream) into reason, other from gaia.lost_upstreams(j.subsystem, j.key) upstream having count(*) > 0;
    end if;
    if reason is null and j.subsystem || '/' || j.key = any (compensated) then
        reason := 'compensated';
    elsif reason is null and not is_named and compensated is null then
        select 'compensated', c.other into reason, other from gaia.compensated(array[j.subsystem || '/' || j.key], '{}') c
        where c.job = j.subsystem || '/' || j.key;
    end if;
end $$;

-- Prepares the steps of a locked job for its next attempt. The named steps run again. So does each wait that has not succeeded, unless
-- the handler has caught that.
create or replace function gaia.reopen_steps(j gaia.job, repeat text[]) returns void
language plpgsql as $$
declare
    one gaia.step;
    revised text[] := '{}';
begin
    for one in
        select * from gaia.step
        where key = j.key and subsystem = j.subsystem and (name = any (repeat) or state in ('waiting', 'failed', 'timed-out', 'cancelled'))
    loop
        if one.name <> all (repeat) and (gaia.is_caught(one, j.steps) or one.state = 'cancelled' and j.state <> 'cancelled') then
            -- It stays caught, also if later steps are deleted here.
            update gaia.step set steps_before = 0
            where key = j.key and subsystem = j.subsystem and name = one.name and gaia.is_caught(one, j.steps);
        elsif one.kind in ('call', 'sleep') and one.state in ('waiting', 'again', 'failed', 'cancelled') then
            update gaia.step
            set state = case kind when 'call' then 'again' else 'waiting' end, output = null, finished_at = null, awaited_by = null,
                steps_before = null, is_stopping = false
            where key = j.key and subsystem = j.subsystem and name = one.name;
        else
            delete from gaia.step where key = j.key and subsystem = j.subsystem and name = one.name;
            -- The step would read the same signal again, so nobody could replace a bad one.
            delete from gaia.signal where one.kind = 'signal' and key = j.key and subsystem = j.subsystem and read_by = one.name;
            -- A step that was interrupted keeps its key, so that the other service can still drop the repeat.
            if one.kind in ('step', 'call') and one.state <> 'started' then
                revised := revised || one.name;
            end if;
        end if;
    end loop;
    update gaia.job set revisions = gaia.with_revision(revisions, revised) where subsystem = j.subsystem and key = j.key and revised <> '{}';
    perform gaia.count_steps(j.subsystem, j.key);
end $$;

-- Runs these locked jobs again unless gaia.judge_retry objects, with the jobs that were cancelled because of them. Returns how many
-- run again. Each keeps its key, its errors and its steps. Its attempts, its age and its deadline start again, and it no longer expires.
-- `payloads` has a new payload or null for each job. This can take the lock of a backlog, so commit at once.
create or replace function gaia.run_again(
    subsystems text[], keys text[], is_named boolean, repeat text[], note text, payloads text[] default null) returns integer
language plpgsql as $$
declare
    repeated_jobs constant text[] := case when is_named then '{}' else repeat end;
    -- For each of the given jobs, as SUBSYSTEM/KEY, its index in the arrays.
    numbers constant jsonb := (select jsonb_object_agg(s || '/' || k, number) from unnest(subsystems, keys) with ordinality n (s, k, number));
    chosen record;
    late record;
    one gaia.job;
begin
    select array_agg(subsystem) as subsystems, array_agg(key) as keys, array_agg(payload) as payloads into chosen
    from (
        select j.subsystem, j.key, case when not gaia.is_same_json(payloads[v.number], j.payload) then payloads[v.number] end as payload
        from (
            select subsystem, key, (numbers ->> (subsystem || '/' || key))::integer as number
            from gaia.judge_retry(subsystems, keys, is_named, repeat, null) where reason is null order by subsystem, key offset 0
        ) v, lateral (
            -- Another transaction can have retried a job that was not locked yet.
            select * from gaia.job where subsystem = v.subsystem and key = v.key and (state = 'cancelled' or v.number is not null and (
                state = 'discarded' or state = 'indeterminate' and is_named
                or state = 'succeeded' and subsystem || '/' || key = any (repeated_jobs)))
            for no key update) j
        order by v.number, j.created_at, j.subsystem, j.key
    ) ordered;
    if chosen.keys is null then
        return 0;
    end if;

    for one in
        select j.* from unnest(chosen.subsystems, chosen.keys) n (subsystem, key),
            lateral (select * from gaia.job where subsystem = n.subsystem and key = n.key and steps > 0 offset 0) j
    loop
        perform gaia.reopen_steps(one, case
            when one.subsystem || '/' || one.key = any (repeated_jobs)
                then array(select name from gaia.step where key = one.key and subsystem = one.subsystem)
            when (one.subsystem, one.key) = (subsystems[1], keys[1]) then repeat else '{}' end);
    end loop;

    with named as materialized (
        select given.*, stored.*
        from unnest(chosen.subsystems, chosen.keys) given (subsystem, key), lateral (
            select ctid as row_id, steps_doubted and state = 'indeterminate' as was_doubted,
                is_undoing and state <> 'cancelled' and subsystem || '/' || key <> all (repeated_jobs) as goes_on_undoing
            from gaia.job where subsystem = given.subsystem and key = given.key offset 0) stored
    ), failures as (
        delete from gaia.discarded_job
        where ctid = any (array(select (select ctid from gaia.discarded_job where subsystem = n.subsystem and key = n.key) from named n))
    ), cancellations as (
        delete from gaia.cancellation
        where ctid = any (array(
            select (select ctid from gaia.cancellation where subsystem = n.subsystem and key = n.key) from named n where not goes_on_undoing))
    )
    -- The operator has said that a step in doubt did not run. So the attempt that the database has lost did not get to later steps.
    update gaia.job set steps_doubted = false where ctid = any (array(select row_id from named where was_doubted));

    perform gaia.restart_jobs(chosen.subsystems, chosen.keys, gaia.new_error('retried', 'retried', note), chosen.payloads, repeated_jobs);
    perform gaia.wait_again(chosen.subsystems, chosen.keys), gaia.rejoin_groups(chosen.subsystems, chosen.keys);

    -- A cancellation may still have been spreading from these jobs when they were judged.
    select array_agg(subsystem) as subsystems, array_agg(key) as keys into late
    from (
        select distinct d.* from unnest(chosen.subsystems, chosen.keys) n (subsystem, key), lateral (
            select subsystem, key from gaia.dependency d
            where upstream_subsystem || '/' || upstream_key = n.subsystem || '/' || n.key and not is_call and not always
              and (select state = 'cancelled' from gaia.job j where j.subsystem = d.subsystem and j.key = d.key)
            offset 0) d) followers;
    return cardinality(chosen.keys) + case when late.keys is null then 0 else gaia.run_again(late.subsystems, late.keys, false, '{}', note) end;
end $$;

-- Lets locked jobs wait again for the upstream jobs that they have not seen end, or that may run again. A job that runs only on failure is
-- judged again too.
create or replace function gaia.wait_again(subsystems text[], keys text[]) returns void
language plpgsql as $$
declare
    one record;
begin
    for one in
        select n.* from unnest(subsystems, keys) n (subsystem, key)
        where exists (select from gaia.dependency d where d.subsystem = n.subsystem and d.key = n.key offset 0)
          and (select finished_at is null from gaia.job where subsystem = n.subsystem and key = n.key)
    loop
        update gaia.dependency d set state = 'waiting', progress = 'busy', since = now()
        where subsystem = one.subsystem and key = one.key and not is_call
          and (state <> 'met' or always and progress <> 'done' or (
              select d.on_failure or u.finished_at is null from gaia.job u where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key));
        continue when not found;
        -- A job that has ended wakes nobody again.
        perform gaia.wake_dependencies(one.subsystem, one.key, array_agg(upstream_subsystem), array_agg(upstream_key))
        from gaia.dependency d
        where subsystem = one.subsystem and key = one.key and state = 'waiting' and (
            select u.finished_at is not null from gaia.job u where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key);
        perform gaia.hold_back(one.subsystem, one.key);
    end loop;
end $$;

-- Raises an error unless a retry of this job can take this payload and repeat these steps.
create or replace function gaia.check_retry(j gaia.job, the_payload text, repeat text[]) returns void
language plpgsql stable as $$
declare
    flaw text;
begin
    if json_typeof(the_payload::json) <> 'object' then
        raise exception 'the payload of a job must be a JSON object' using errcode = 'invalid_parameter_value';
    end if;
    select min(case
        when s.name is null or s.state in ('waiting', 'again') then format(
            '%s/%s has no result of a step ''%s'', so there is nothing to repeat: a step without a result runs anyway; see: %s',
            j.subsystem, j.key, left(n.name, 200), gaia.shell_command('gaia job steps %s', j.subsystem || '/' || j.key))
        when s.state not in ('failed', 'cancelled') and not starts_with(s.child_key, 'call/') then format(
            'the step ''%s'' calls %s/%s by its key, and that job has succeeded; to do its work again, send a job with another key',
            s.name, s.child_subsystem, s.child_key) end)
    into flaw
    from unnest(repeat) n (name)
    left join lateral (select * from gaia.step where key = j.key and subsystem = j.subsystem and name = n.name offset 0) s on true;
    if flaw is null and j.is_undoing and j.state <> 'cancelled' and exists (
        select from gaia.step where key = j.key and subsystem = j.subsystem and name = any (repeat) and state = 'cancelled') then
        flaw := 'the job has failed while it undid its steps; let it finish that with a retry, and then repeat its wait';
    end if;
    if flaw is not null and j.state in ('discarded', 'cancelled', 'indeterminate') then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Runs a discarded, cancelled or indeterminate job again. Steps that have succeeded are kept, also with a new payload, unless `repeat`
-- names them.
--   select gaia.retry('shop', 'order-17', '{"postcode": "SW1A 1AA"}', repeat => '{label}');
-- Returns 'retried', 'unknown', or the reason of gaia.retry_objection. A step that cannot be repeated is an error:
-- invalid_parameter_value (22023).
create or replace function gaia.retry(the_subsystem text, the_key text, the_payload text default null, repeat text[] default '{}')
returns text
language plpgsql as $$
declare
    j gaia.job;
begin
    select * into j from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    if not found then
        return 'unknown';
    end if;
    repeat := coalesce(repeat, '{}');
    perform gaia.check_retry(j, the_payload, repeat);
    if gaia.run_again(array[the_subsystem], array[the_key], true, repeat, concat_ws(
        ', ', 'run again by an operator', case when not gaia.is_same_json(the_payload, j.payload) then 'with another payload' end,
        'repeating ''' || nullif(array_to_string(repeat[:10], ''', '''), '') || ''''), array[the_payload]) > 0 then
        return 'retried';
    end if;
    return (
        select reason from gaia.judge_retry(array[the_subsystem], array[the_key], true, repeat, null)
        where subsystem = the_subsystem and key = the_key);
end $$;

-- The lines of a plan about the steps of a job that runs again, and about the children that it will call again.
create or replace function gaia.step_lines(j gaia.job, repeat text[]) returns setof gaia.retry_line
language plpgsql stable as $$
declare
    one gaia.step;
    line gaia.retry_line;
    child gaia.job;
begin
    for one in select * from gaia.step where j.steps > 0 and key = j.key and subsystem = j.subsystem order by number loop
        -- The job goes on undoing its steps.
        continue when one.state = 'cancelled' and j.state <> 'cancelled' and one.name <> all (repeat);
        select * into child from gaia.job where subsystem = one.child_subsystem and key = one.child_key;
        line.job := j.subsystem || '/' || j.key;
        line.step := one.name;
        line.action := case
            when one.name = any (repeat) then 'repeat'
            when gaia.is_caught(one, j.steps) then 'leave'
            when one.state in ('succeeded', 'erased', 'too-large', 'removed') or child.state = 'succeeded' then 'keep' else 'run' end;
        line.reason := case line.action when 'repeat' then one.state when 'leave' then 'caught' end;
        return next line;
        if line.action in ('run', 'repeat') and child.state in ('discarded', 'cancelled') then
            return next (child.subsystem || '/' || child.key, null, 'run', null, null)::gaia.retry_line;
            return query select * from gaia.step_lines(child, '{}');
        end if;
    end loop;
end $$;

-- What gaia.retry would do. The first line is about the job itself.
create or replace function gaia.retry_plan(the_subsystem text, the_key text, the_payload text default null, repeat text[] default '{}')
returns setof gaia.retry_line
language plpgsql stable as $$
declare
    j gaia.job;
    one record;
    line gaia.retry_line;
begin
    select * into j from gaia.job where subsystem = the_subsystem and key = the_key;
    repeat := coalesce(repeat, '{}');
    perform gaia.check_retry(j, the_payload, repeat);
    for one in
        select *, (subsystem, key) = (the_subsystem, the_key) as is_named
        from gaia.judge_retry(array[the_subsystem], array[the_key], true, repeat, null) order by is_named desc, subsystem, key
    loop
        line := (one.subsystem || '/' || one.key, null, case when one.reason is null then 'run' else 'leave' end, one.reason, one.other);
        if one.is_named and one.reason is null then
            -- The decision that the operator overrides. If the work may then be done twice, the operator must confirm that.
            line.reason := case
                when j.state = 'indeterminate' then j.state
                when gaia.may_have_run(j) then 'may-have-run'
                when j.is_child and not gaia.is_wanted(j, true) then 'caught' end;
            line.other := case when line.reason = 'caught' then j.producer end;
            if line.reason is null then
                select 'compensated', other into line.reason, line.other from gaia.compensated(array[line.job], '{}') where job = line.job;
            end if;
            line.action := case when line.reason is null then 'run' else 'repeat' end;
            if line.reason is null and j.is_undoing and j.state <> 'cancelled' then
                line.reason := 'undoing';
            elsif line.reason is null then
                select * into line.reason, line.other from gaia.retry_objection(j, false) o
                where o.reason in ('decided', 'dropped') or o.reason = 'handled' and o.other <> all (repeat);
            end if;
        end if;
        return next line;
        if one.is_named and one.reason is null then
            return query select * from gaia.step_lines(j, repeat);
        end if;
    end loop;
end $$;

-- The jobs of a run that a retry decides about, the oldest first. Raises an error unless it can repeat the jobs in `repeat`.
create or replace function gaia.stopped_in_run(the_run text, repeat text[], out subsystems text[], out keys text[])
language plpgsql stable as $$
declare
    wrong text;
begin
    perform gaia.check_run(the_run);
    select job into wrong from unnest(repeat) job
    where not exists (
        select from gaia.job
        where subsystem = split_part(job, '/', 1) and key = substr(job, strpos(job, '/') + 1) and run || '' = the_run and group_name is null
          and not (is_child or erased or details_removed) and state in ('succeeded', 'discarded', 'cancelled')
        offset 0);
    if found then
        raise exception 'cannot repeat ''%''; name a job of this run as SUBSYSTEM/KEY. It must have ended, still have its payload, '
            'have no group, and not be a called child', left(wrong, 250) using errcode = 'invalid_parameter_value';
    end if;
    select array_agg(subsystem), array_agg(key) into subsystems, keys
    from (
        select subsystem, key from gaia.job
        where run = the_run and (state in ('discarded', 'cancelled', 'indeterminate') or subsystem || '/' || key = any (repeat))
        order by created_at, subsystem, key) j;
end $$;

-- A job that must end before its run can be retried, as SUBSYSTEM/KEY. It was asked to stop, and would end as cancelled after the retry.
-- Or it is part of a clean-up that has begun, which must not run beside the others.
create or replace function gaia.busy_job(the_run text) returns text
language plpgsql stable as $$
begin
    return (
        select min(subsystem || '/' || key) from gaia.job j
        where run = the_run and finished_at is null and (waits_for is distinct from 'jobs' or exists (
            -- The job that has enqueued it has succeeded, and the leader is about to release it.
            select from gaia.dependency d
            where j.is_cleanup and d.subsystem = j.subsystem and d.key = j.key and d.plan_token is not null
              and (select u.state = 'succeeded' from gaia.job u where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key)
            offset 0)
        ) and (
            is_undoing
            or state = 'running' and exists (select from gaia.cancellation c where c.subsystem = j.subsystem and c.key = j.key offset 0)
            -- One without dependencies was enqueued or called by a clean-up job.
            or is_cleanup and (gaia.has_begun(j)
                or not exists (select from gaia.dependency d where d.subsystem = j.subsystem and d.key = j.key and d.always offset 0))));
end $$;

-- What gaia.retry_run would do.
create or replace function gaia.retry_run_plan(run text, repeat text[] default '{}') returns setof gaia.retry_line
language plpgsql stable set enable_seqscan = off set jit = off as $$
#variable_conflict use_column
declare
    the_run constant text := retry_run_plan.run;
begin
    repeat := coalesce(repeat, '{}');
    return query
    with judged as materialized (
        select j.whole, v.subsystem || '/' || v.key as job, v.reason, v.other, v.subsystem || '/' || v.key = any (repeat) as is_repeated
        from gaia.stopped_in_run(the_run, repeat) s, gaia.judge_retry(s.subsystems, s.keys, false, repeat, the_run) v,
            lateral (select j as whole from gaia.job j where subsystem = v.subsystem and key = v.key offset 0) j
    )
    select job, null::text, case when reason is not null then 'leave' when is_repeated then 'repeat' else 'run' end,
        coalesce(reason, case
            when not is_repeated then case when (whole).is_undoing and (whole).state <> 'cancelled' then 'undoing' end
            when gaia.is_not_needed((whole).state, (whole).errors) then 'not-needed'
            when (whole).is_cleanup and gaia.has_begun(whole) then 'clean-up' else (whole).state end), other
    from judged
    union
    select l.* from judged n, gaia.step_lines(n.whole, '{}') l
    where n.reason is null and not n.is_repeated and (n.whole).steps > 0 and l.step is not null and l.action in ('keep', 'leave')
    union
    select subsystem || '/' || key, null, 'keep', case when is_cleanup and not is_child then 'clean-up' end, null
    from gaia.job where run = the_run and state = 'succeeded' and subsystem || '/' || key <> all (repeat);
end $$;

-- Ends the cancellation of a run, and runs its discarded and cancelled jobs again, in the caller's transaction. It leaves decisions alone.
-- The jobs in `repeat` run again with all their steps and with new idempotency keys, even if they have succeeded.
--   select * from gaia.retry_run('import-may', repeat => '{shop/import-may/tidy}');
-- `outcome` is 'retried'; 'unknown'; or 'busy' if nothing was changed, because `busy_job` must end first.
-- This can take the lock of a backlog, so commit at once.
create or replace function gaia.retry_run(
    run text, repeat text[] default '{}', out outcome text, out retried integer, out was_cancelled boolean, out busy_job text)
language plpgsql set enable_seqscan = off set jit = off as $$
#variable_conflict use_column
declare
    the_run constant text := retry_run.run;
    stopped record;
begin
    perform gaia.check_run(the_run);
    select 'retried', 0, false, coalesce(repeat, '{}') into outcome, retried, was_cancelled, repeat;
    perform from gaia.run_cancellation where hash = gaia.run_hash(the_run) for update;
    if not found and not exists (select from gaia.job where run = the_run) then
        outcome := 'unknown';
        return;
    end if;
    perform from gaia.job j
    where run = the_run
      and (state in ('discarded', 'cancelled') or subsystem || '/' || key = any (repeat)
           or finished_at is null and not gaia.has_begun(j) and (is_cleanup or repeat <> '{}'))
    order by subsystem, key
    for no key update;
    stopped := gaia.stopped_in_run(the_run, repeat);
    busy_job := gaia.busy_job(the_run);
    if busy_job is not null then
        outcome := 'busy';
        return;
    end if;

    delete from gaia.run_cancellation where hash = gaia.run_hash(the_run);
    was_cancelled := found;
    -- The run's requests to jobs that ran then, and have become indeterminate.
    delete from gaia.cancellation where ctid = any (array(
        select c.ctid from gaia.job j, lateral (select ctid, * from gaia.cancellation where subsystem = j.subsystem and key = j.key offset 0) c
        where was_cancelled and j.run = the_run and not c.is_decision and not j.is_undoing));
    retried := gaia.run_again(stopped.subsystems, stopped.keys, false, repeat, 'run again with its run');
    -- Jobs that have not started wait for them again.
    perform gaia.wait_again(array_agg(subsystem), array_agg(key)) from gaia.job j
    where retried > 0 and run = the_run and finished_at is null and not gaia.has_begun(j)
      and (repeat <> '{}' or is_cleanup and waits_for is distinct from 'jobs');
end $$;

revoke execute on function gaia.reopen_steps, gaia.run_again, gaia.wait_again, gaia.retry, gaia.retry_run from public;
