-- Waits: a job that sleeps, waits for a signal or calls a child ends its attempt, and continues in a later one.
--
-- Such a job is 'scheduled' with waits_for = 'step'. It is due when the first time limit of its waits runs out. Whatever can end a wait
-- earlier adds a row to gaia.wake in its own transaction, and the leader then makes the job due. So sending a signal or ending a child
-- never locks the waiting job, and no wake-up is lost.

-- Lists a job's waiting steps, the earliest timeout first. Returns no rows if the job is already due.
create or replace function gaia.awaited_steps(the_subsystem text, the_key text) returns setof gaia.step
language plpgsql stable as $$
declare
    the_token constant bigint := (
        select token from gaia.job
        where subsystem = the_subsystem and key = the_key and waits_for = 'step' and not_before > now());
begin
    if the_token is not null then
        return query select * from gaia.step
        where key = the_key and subsystem = the_subsystem and awaited_by = the_token and state = 'waiting'
        order by until, number;
    end if;
end $$;

-- Returns what a job's steps wait for: 'awaiting-signal', 'awaiting-call' or 'sleeping'. If several apply, we return the first in this
-- list. Returns null if the job does not wait in a step.
create or replace function gaia.step_wait_of(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (
        select case when bool_or(kind = 'signal') then 'awaiting-signal' when bool_or(kind <> 'sleep') then 'awaiting-call'
            when count(*) > 0 then 'sleeping' end
        from gaia.awaited_steps(the_subsystem, the_key));
end $$;

-- Finishes each waiting step of a locked job whose sleep is over, whose signal came or timed out, or whose child ended. `only_name` limits
-- this to one step. Only steps that the last attempt reached get signals, because a deploy may have removed the others from the handler.
create or replace function gaia.end_waits(locked gaia.job, summary gaia.job_steps, only_name text default null) returns void
language plpgsql as $$
declare
    wait gaia.step;
    bytes bigint := 0;
    is_erased boolean;
    -- The names of the job's unread signals. We load them once, so that thousands of waits do not each search gaia.signal.
    unread pg_catalog.text[];
    place integer;
begin
    for wait in
        select * from gaia.step where key = locked.key and subsystem = locked.subsystem and name = only_name and state = 'waiting'
        union all
        select * from gaia.step where only_name is null and key = locked.key and subsystem = locked.subsystem and state = 'waiting'
        order by number
    loop
        if wait.kind in ('all', 'first') then
            -- A group is over when the children of its other branches have ended. Groups can nest, so we wait for all such children.
            update gaia.step set state = 'succeeded', finished_at = now()
            where key = locked.key and subsystem = locked.subsystem and name = wait.name
              and not exists (select from gaia.steps_of(locked.subsystem, locked.key) where is_stopping);
            continue;
        elsif wait.kind = 'call' then
            select case when child.state <> 'succeeded' then 'failed' when gaia.output_error(child.state, child.errors) is not null
                    then 'unstorable' when child.details_removed then 'removed' else child.state end,
                case child.state when 'succeeded'
                    then coalesce(child.output, gaia.unstorable_result(gaia.output_error(child.state, child.errors) ->> 'message'))
                    else (gaia.result_error(child.errors) || jsonb_build_object('state', child.state))::text end,
                gaia.is_erased(child), wait.undo is not null and gaia.leaves_doubt(child)
            into wait.state, wait.output, is_erased, wait.is_in_doubt
            from gaia.job child
            where subsystem = wait.child_subsystem and key = wait.child_key and state in ('succeeded', 'discarded', 'cancelled');
            continue when not found;
            -- The child was cancelled only because another of its callers stopped. This job still needs it, so it must call it again.
            if only_name is null and locked.finished_at is null and gaia.is_orphan(wait.child_subsystem, wait.child_key) then
                update gaia.step set state = 'again' where key = locked.key and subsystem = locked.subsystem and name = wait.name;
                continue;
            end if;
            if is_erased and wait.state <> 'removed' then
                wait.output := gaia.erased_output(wait.state, wait.output);
            end if;
        elsif wait.kind = 'signal' then
            continue when wait.token <> locked.token;
            if unread is null then
                unread := array(select name from gaia.signal where key = locked.key and subsystem = locked.subsystem and read_by is null);
            end if;
            place := array_position(unread, wait.signal);
            continue when place is null and coalesce(wait.until > now(), true);
            -- Find the signal's row by its key, not by ctid. Retention can update the row without locking the job, which changes its ctid.
            update gaia.signal set read_by = wait.name
            where (key, subsystem, signal_key) = (
                select key, subsystem, signal_key from gaia.signal
                where key = locked.key and subsystem = locked.subsystem and name = wait.signal and read_by is null
                  and coalesce(sent_at <= wait.until, true)
                order by number
                limit 1)
            returning payload into wait.output;
            wait.state := case when found and wait.output is null then 'erased' when found then 'succeeded'
                when wait.until <= now() then 'timed-out' end;
            continue when wait.state is null;
            if found and place is not null then
                unread[place] := null;
            end if;
        else
            -- A later release can add a kind of wait: see gaia.unknown_step.
            continue when wait.kind <> 'sleep' or wait.until > now();
            wait.state := 'succeeded';
        end if;
        if wait.state = 'succeeded' and summary.step_bytes + bytes + octet_length(wait.output) > (gaia.step_limits()).total_bytes then
            wait.state := 'unstorable';
            wait.output := gaia.unstorable_result(gaia.total_size_reason());
        end if;
        update gaia.step
        set state = wait.state, output = wait.output, finished_at = now(), steps_before = greatest(summary.steps_begun, wait.began),
            is_in_doubt = wait.is_in_doubt
        where key = locked.key and subsystem = locked.subsystem and name = wait.name;
        bytes := bytes + coalesce(octet_length(wait.output), 0);
    end loop;
    if bytes > 0 then
        update gaia.job_steps set step_bytes = step_bytes + bytes where subsystem = locked.subsystem and key = locked.key;
        if locked.erased then
            perform gaia.erase_steps(locked);
        end if;
    end if;
end $$;

-- Tells the running attempt of a locked job to wait for a step, unless the wait is over. Returns the step's state and output.
create or replace function gaia.await_step(locked gaia.job, summary gaia.job_steps, the_name text, out answer text, out result text)
language plpgsql as $$
begin
    perform gaia.end_waits(locked, summary, the_name);
    update gaia.step set awaited_by = case state when 'waiting' then locked.token else awaited_by end, is_told = state <> 'waiting'
    where key = locked.key and subsystem = locked.subsystem and name = the_name
    returning state, output into answer, result;
    if answer <> 'waiting' then
        perform gaia.start_afresh(locked);
    end if;
end $$;

-- Starts or continues a step that waits: a 'sleep', a 'signal' or a 'call'. If what it waits for has already happened, it ends at once.
create or replace function gaia.write_wait(
    locked gaia.job, summary gaia.job_steps, stored gaia.step, is_new boolean, verb text, the_name text, value text, time_ms bigint,
    options jsonb, out answer text, out result text)
language plpgsql as $$
declare
    the_signal constant pg_catalog.text := case verb when 'signal' then value end;
    wait gaia.step;
    flaw pg_catalog.text;
begin
    if not is_new then
        update gaia.step set token = locked.token, signal = the_signal, undo = coalesce(options ->> 'undo', undo)
        where key = locked.key and subsystem = locked.subsystem and name = the_name;
    else
        wait := gaia.begun_step(locked, summary, stored, verb, the_name, options);
        if verb = 'call' then
            -- The call was undone. Its child has succeeded, or an operator has said so.
            if stored.began = 0 and stored.child_key = value::jsonb ->> 'key'
                and stored.child_subsystem = split_part(value::jsonb ->> 'type', '.', 1) and exists (
                    select from gaia.job_by_key(stored.child_subsystem, stored.child_key)
                    where state = 'succeeded' or created_at <= stored.started_at) then
                flaw := format('%s/%s has succeeded before the job wound down, and its result no longer holds; '
                    'call a job with another key, or leave the key out', stored.child_subsystem, stored.child_key);
            else
                select * into wait.child_subsystem, wait.child_key, flaw
                from gaia.start_child(locked, the_name, gaia.child_document(value::json), gaia.is_open_call(stored) is true);
            end if;
            if flaw is not null or wait.child_key is null then
                answer := case when flaw is null then 'stale' else 'invalid' end;
                result := 'the step ''' || the_name || ''' cannot call its job: ' || flaw;
                return;
            end if;
        end if;
        wait.state := 'waiting';
        wait.signal := the_signal;
        -- After a retry, a sleep for a duration keeps its end. One until a time takes the time again, because the payload can be new.
        wait.until := coalesce(case when verb = 'sleep' then to_timestamp(0) + gaia.from_ms(value::bigint) end,
            case when verb = 'sleep' and stored.kind = 'sleep' then stored.until end,
            case when verb <> 'call' then now() + gaia.from_ms(time_ms) end);
        perform gaia.store_step(locked, stored, wait);
    end if;
    select * into answer, result from gaia.await_step(locked, summary, the_name);
end $$;

-- Withdraws the open waits of a locked job, and asks the leader to stop their children. `names` limits this to some steps. With
-- `the_group`, we withdraw them for that group of branches, and also those of its steps that wait for their next try.
create or replace function gaia.withdraw_waits(locked gaia.job, names text[] default null, the_group text default null) returns void
language plpgsql as $$
declare
    has_calls boolean;
begin
    with withdrawn as (
        update gaia.step
        set state = 'withdrawn', member_of = the_group, awaited_by = null, is_stopping = kind = 'call',
            is_in_doubt = gaia.is_uncertain(step)
        where key = locked.key and subsystem = locked.subsystem and (names is null or name in (select unnest(names)))
          and case kind
              when 'step' then the_group is not null and state in ('running', 'retrying')
              when 'call' then gaia.is_open_call(step)
              else kind in ('sleep', 'signal') and state = 'waiting' end
        returning is_stopping
    )
    select bool_or(is_stopping) into has_calls from withdrawn;
    perform gaia.wake_later(locked.subsystem, locked.key) where has_calls;
end $$;
