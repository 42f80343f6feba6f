-- Groups of branches: `all` and `first`. See docs/how-to/steps.md#branches.
--
-- A group gets a row only when one of its branches is chosen: the branch of `all` that has thrown, or the winner of `first`. We then
-- withdraw the waits of the other branches. The row is 'waiting' until their children have ended. For example, the call 'flight' fails.
-- The handler gets that error only when the child of the call 'hotel' has stopped, so that no hotel is booked after the refund.

-- Stores the row of a group whose branch has been chosen.
create or replace function gaia.add_group(locked gaia.job, summary gaia.job_steps, the_kind text, the_name text, branch bigint) returns void
language plpgsql as $$
begin
    insert into gaia.step (subsystem, key, name, number, kind, state, token, output, started_at, steps_before)
    values (
        locked.subsystem, locked.key, the_name, summary.steps + 1, the_kind, 'waiting', locked.token, '{"branch":' || branch || '}', now(),
        summary.steps_begun);
    perform gaia.count_steps(locked.subsystem, locked.key);
end $$;

-- Applies 'stop': a branch of `all` has thrown. `names` are the steps of the other branches. `stored` is the group's row, if it has one.
create or replace function gaia.stop_group(
    locked gaia.job, summary gaia.job_steps, stored gaia.step, the_name text, branch bigint, names text[]) returns void
language plpgsql as $$
begin
    perform gaia.withdraw_waits(locked, names, the_name);
    if stored.name is not null then
        return;
    end if;
    -- The other branches may have begun steps after the failure, but not in reaction to it. So they must not count as its followers.
    update gaia.step set steps_before = summary.steps_begun
    where key = locked.key and subsystem = locked.subsystem and state in ('failed', 'timed-out') and name not in (select unnest(names))
      and steps_before >= (
          select coalesce(max(began), 0) from gaia.steps_of(locked.subsystem, locked.key) where name not in (select unnest(names)));
    perform gaia.add_group(locked, summary, 'all', the_name, branch);
end $$;

-- Applies 'resume': the branch that had stopped a group has returned in a replay. The other branches go on in the next attempt.
create or replace function gaia.resume_group(locked gaia.job, stored gaia.step, out answer text, out result text)
language plpgsql as $$
begin
    if not stored.can_resume and gaia.is_followed(stored) then
        answer := 'invalid';
        result := format(
            'the group ''%s'' was stopped by an error, and other steps have followed, but now its branch does not throw; '
            'restore the code, or repeat the group', stored.name);
        return;
    end if;
    perform gaia.reopen_rows(locked, array(
        select name from gaia.steps_of(locked.subsystem, locked.key)
        where name = stored.name or member_of = stored.name and state = 'withdrawn'));
    update gaia.job_steps set resumed_token = locked.token where subsystem = locked.subsystem and key = locked.key;
    answer := 'waiting';
end $$;

-- Applies 'first' to a group that has no row yet: picks the wait that was over first, and withdraws the others. `names` are the waits in
-- the order of their branches. Returns false if none is over.
create or replace function gaia.pick_first(locked gaia.job, summary gaia.job_steps, the_name text, names text[]) returns boolean
language plpgsql as $$
declare
    winner pg_catalog.record;
begin
    perform gaia.end_waits(locked, summary, name) from unnest(names) name;
    select wait.name, given.place into winner
    from unnest(names) with ordinality given (name, place), gaia.step_by_name(locked.subsystem, locked.key, given.name) wait
    where wait.finished_at is not null
    -- The attempt can come late, when several waits are over. So we compare when things happened, not when we noticed them.
    order by coalesce(case
        when wait.kind = 'call' then (select finished_at from gaia.job_by_key(wait.child_subsystem, wait.child_key))
        when wait.kind = 'signal' and wait.state <> 'timed-out' then (
            select min(sent_at) from gaia.signal where key = locked.key and subsystem = locked.subsystem and read_by = wait.name)
        else wait.until end, wait.finished_at), given.place
    limit 1;
    if not found then
        return false;
    end if;
    names := array_remove(names, winner.name);
    update gaia.step set member_of = the_name, steps_before = summary.steps_begun
    where key = locked.key and subsystem = locked.subsystem and name = winner.name;
    -- A call that has succeeded too has had its effect, so it stays. The other waits that are over must look as if they never were.
    update gaia.step set state = 'withdrawn', member_of = the_name, output = null, finished_at = null, awaited_by = null
    where key = locked.key and subsystem = locked.subsystem and name = any (names) and finished_at is not null
      and not (kind = 'call' and gaia.is_done(step));
    -- The handler never sees the result of such a call, so a replay need not reach it for that: see gaia.is_guarded.
    update gaia.step set awaited_by = null
    where key = locked.key and subsystem = locked.subsystem and name = any (names) and finished_at is not null;
    update gaia.signal set read_by = null where key = locked.key and subsystem = locked.subsystem and read_by = any (names);
    -- Another step may be waiting for the signal that we have given back.
    perform gaia.wake_later(locked.subsystem, locked.key) where found;
    perform gaia.withdraw_waits(locked, names, the_name), gaia.add_group(locked, summary, 'first', the_name, winner.place - 1);
    return true;
end $$;

-- Applies 'stop', 'resume' or 'first': see gaia.write_step.
create or replace function gaia.write_group(
    locked gaia.job, summary gaia.job_steps, stored gaia.step, verb text, the_name text, value jsonb, out answer text, out result text)
language plpgsql as $$
declare
    list constant pg_catalog.jsonb := case verb when 'stop' then value -> 'steps' else value end;
    names constant pg_catalog.text[] := array(select jsonb_array_elements_text(list) where jsonb_typeof(list) = 'array');
begin
    if verb = 'resume' then
        select * into answer, result from gaia.resume_group(locked, stored);
        return;
    end if;
    result := 'the group ''' || the_name || ''' ' || case
        when verb = 'stop' then case when (value ->> 'branch' ~ '^\d{1,9}$' and jsonb_typeof(list) = 'array') is not true
            then 'needs the index of the branch that has thrown, and a list of the steps of the others' end
        when names = '{}' then 'needs at least one wait'
        else (
            select format('names ''%s'', which is no sleep, signal or call of this job; write each wait first', left(min(given.name), 200))
            from unnest(names) given (name) left join gaia.step_by_name(locked.subsystem, locked.key, given.name) wait on true
            where (wait.kind in ('sleep', 'signal', 'call')) is not true
            having count(*) > 0) end;
    if result is not null then
        answer := 'invalid';
        return;
    elsif verb = 'stop' then
        perform gaia.stop_group(locked, summary, stored, the_name, (value ->> 'branch')::bigint, names);
    elsif stored.name is null then
        if not gaia.pick_first(locked, summary, the_name, names) then
            answer := 'waiting';
            return;
        end if;
    end if;
    select * into answer, result from gaia.await_step(locked, summary, the_name);
end $$;
