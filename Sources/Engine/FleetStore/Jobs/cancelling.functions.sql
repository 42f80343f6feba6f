-- Cancels a job. It takes effect when the caller's transaction commits.

-- Cancels a job in any state. Other services can call it too, in their own transactions.
--   select gaia.cancel('api', 'order-17', 'the customer left');
-- Returns 'cancelled' (the job has ended now), 'requested' (it runs, or it must first stop its children and undo its steps),
-- 'noted' (there is no such job yet; it is cancelled if it is sent within a week of the first request), or 'finished' (too late).
-- Pass false for `is_decision` if the job is cancelled only because its run, its caller or an upstream job was cancelled.
create or replace function gaia.cancel(
    the_subsystem text, the_key text, the_reason text default 'cancelled', is_decision boolean default true) returns text
language plpgsql as $$
#variable_conflict use_variable
declare
    locked gaia.job;
    ends_as pg_catalog.text;
    is_undoing boolean := false;
    answer pg_catalog.text;
    has_taken_effect boolean := false;
begin
    if the_subsystem is null or the_key is null then
        raise exception 'the subsystem or the key is null; give both' using errcode = 'null_value_not_allowed';
    end if;
    the_reason := left(coalesce(the_reason, 'cancelled'), 500);
    is_decision := coalesce(is_decision, true);
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    -- A bulk action may have cancelled the job already. If that action is taken back, this decision must still stand.
    update gaia.cancellation request set has_others = true
    where is_decision and request.subsystem = the_subsystem and request.key = the_key and request.bulk_action is not null;
    if not locked.is_plain then
        select ending.ends_as, ending.is_undoing into ends_as, is_undoing from gaia.ending_of(locked.subsystem, locked.key) ending;
    end if;
    if is_undoing then
        -- The job winds down already. We only note a decision, so that a retry of its run leaves it alone.
        answer := 'requested';
        if ends_as <> 'cancelled' or not is_decision then
            return answer;
        end if;
    elsif locked.finished_at is not null or ends_as is not null then
        -- A job that has failed keeps its steps for a retry. To cancel it means to give it up, so that they are undone.
        if locked.is_plain or not gaia.can_give_up(locked, is_decision) then
            return 'finished';
        end if;
    end if;
    answer := coalesce(answer, case when locked.key is null then 'noted' when locked.state = 'running' then 'requested' end);
    if answer is null then
        has_taken_effect := true;
        answer := case when gaia.end_job(the_subsystem, the_key, 'cancelled', gaia.new_error('cancelled', 'cancelled', the_reason))
            then 'cancelled' else 'requested' end;
    end if;
    if is_decision or answer <> 'cancelled' then
        insert into gaia.cancellation as earlier (subsystem, key, reason, is_decision, ended_job)
        values (the_subsystem, the_key, the_reason, is_decision, has_taken_effect or is_undoing)
        on conflict on constraint cancellation_pkey do update
        set is_decision = earlier.is_decision or excluded.is_decision, ended_job = excluded.ended_job
        where excluded.is_decision > earlier.is_decision or excluded.ended_job > earlier.ended_job;
    end if;
    return answer;
end $$;

-- Cancels a job that the leader has locked, and never waits for another lock. If an open transaction has locked the job's row in
-- gaia.cancellation (it cancelled the job before the job existed), we change nothing and return false.
create or replace function gaia.cancel_at_once(
    the_subsystem text, the_key text, the_reason text, the_code text default 'cancelled', is_decision boolean default false) returns boolean
language plpgsql set lock_timeout = '1ms' as $$
begin
    if gaia.cancel(the_subsystem, the_key, the_reason, is_decision) = 'cancelled' and the_code <> 'cancelled' then
        update gaia.job set errors = jsonb_set(errors, '{-1,code}', to_jsonb(the_code)) where subsystem = the_subsystem and key = the_key;
    end if;
    return true;
exception when lock_not_available then
    return false;
end $$;

-- Notify workers even if the cancelled job is not running: one may be claiming it right now, or its message may be in a paused queue.
drop trigger if exists notify on gaia.cancellation;
create constraint trigger notify after insert or update of requested_at on gaia.cancellation initially deferred
for each row execute function gaia.notify_at_commit('gaia_control');

-- The short claim does not read gaia.cancellation. So the key of each request that may still have to stop its job is noted.
create or replace function gaia.note_cancelled_key() returns trigger
language plpgsql set enable_seqscan = off set jit = off as $$
begin
    if tg_op = 'DELETE' then
        delete from gaia.noted_key where hash = gaia.key_hash(old.subsystem, old.key) and reason = 'cancelled';
    else
        insert into gaia.noted_key (hash, reason) values (gaia.key_hash(new.subsystem, new.key), 'cancelled') on conflict do nothing;
    end if;
    return null;
end $$;
create or replace trigger note_key after insert or update of ended_job on gaia.cancellation
for each row when (not new.ended_job) execute function gaia.note_cancelled_key();
create or replace trigger forget_key after delete on gaia.cancellation
for each row execute function gaia.note_cancelled_key();
