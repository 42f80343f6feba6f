-- The locks and permits of pull workers. They are the engine's own locks and permits, so they end with the worker's epoch.
--
-- A Swift worker remembers which handler has which of them, and gives them back when the handler's scope ends. For a pull worker,
-- gaia.pull_hold remembers which claim has each. They are released in the transaction that completes the job. If a claim ends in
-- another way, the next request for the name or the leader releases them.

-- Whether a hold still counts: it was not released, and its claim still owns its job.
create or replace function gaia.hold_lives(hold gaia.pull_hold) returns boolean
language plpgsql stable as $$
begin
    return not hold.is_returned and gaia.epoch_lives(hold.worker, hold.epoch) and exists (
        select from gaia.job_by_key(hold.subsystem, hold.key)
        where (state, token, worker, epoch) = ('running', hold.token, hold.worker, hold.epoch));
end $$;

-- Reports how many permits of the hold's name its worker has, and asks for `more`. Answers: 'free' (the worker can have more), 'busy',
-- 'closed' (for `pause_ms`), 'unlimited'. The caller has called gaia.lock_permits, so that the count stays true.
create or replace function gaia.share_held_permits(hold gaia.pull_hold, more integer, out answer text, out pause_ms bigint)
language plpgsql as $$
declare
    used constant integer := (
        select count(*) from gaia.pull_hold where name = hold.name and is_permit and worker = hold.worker and epoch = hold.epoch);
    last_turn constant bigint := coalesce((select turn from gaia.limit_permit where name = hold.name and worker = hold.worker), 0);
begin
    select case when share.answer in ('closed', 'unlimited') then share.answer when share.permits > used then 'free' else 'busy' end,
        share.pause_ms
    into answer, pause_ms
    from gaia.limit_share(hold.worker, hold.epoch, last_turn + 1, array[hold.name], array[used], array[used + more]) share;
end $$;

-- Releases locks and permits. A lock cannot be released while a write that it guards is running. We mark such a hold as returned, and the
-- leader releases it later.
create or replace function gaia.release_holds(holds gaia.pull_hold[]) returns void
language plpgsql as $$
declare
    hold gaia.pull_hold;
begin
    -- All calls lock the names in the same order, so that two of them cannot deadlock.
    for hold in select * from unnest(holds) order by is_permit, hashtext(name), name, id loop
        if hold.is_permit then
            perform gaia.lock_permits(hold.name);
            delete from gaia.pull_hold where id = hold.id;
            perform gaia.share_held_permits(hold, 0);
        elsif (select answer from gaia.lock_leave(hold.worker, hold.epoch, array[hold.name], array[hold.id])) = 'left' then
            delete from gaia.pull_hold where id = hold.id;
        else
            update gaia.pull_hold set is_returned = true where id = hold.id and not is_returned;
        end if;
    end loop;
end $$;

-- A claim tries once to get a lock or a permit. If `wait_ms` is above 0, it stays in line for its next try. A repeat changes nothing.
-- Answers: 'held' (with the token of a lock), 'busy', 'closed' (for `pause_ms`), 'stale' (the claim has ended), 'too-many'.
create or replace function gaia.take_hold(
    the_worker bigint, the_epoch integer, the_subsystem text, the_key text, the_token bigint, wants_permit boolean, the_name text,
    the_use bigint, wait_ms bigint, out answer text, out lock_token bigint, out pause_ms bigint)
language plpgsql as $$
declare
    -- How many locks and permits a worker can hold or wait for.
    holds_max constant integer := 1000;
    wanted gaia.pull_hold;
begin
    select the_worker, the_epoch, the_subsystem, the_key, the_token, wants_permit, the_name, false
    into wanted.worker, wanted.epoch, wanted.subsystem, wanted.key, wanted.token, wanted.is_permit, wanted.name, wanted.is_returned;
    if wants_permit then
        perform gaia.lock_permits(the_name);
    elsif not gaia.lock_name(the_name, true) then
        answer := 'busy';
        return;
    end if;
    perform gaia.release_holds(array(
        select hold from gaia.pull_hold hold where name = the_name and is_permit = wants_permit and not gaia.hold_lives(hold) limit 100));
    if not gaia.hold_lives(wanted) then
        answer := 'stale';
        return;
    end if;
    select id, use_number into wanted.id, wanted.use_number from gaia.pull_hold
    where (worker, epoch, name, is_permit, subsystem, key, token)
        = (the_worker, the_epoch, the_name, wants_permit, the_subsystem, the_key, the_token);
    if wanted.id is null then
        if (select count(*) from gaia.pull_hold where worker = the_worker and epoch = the_epoch) >= holds_max then
            answer := 'too-many';
            return;
        end if;
        if wants_permit then
            select * into answer, pause_ms from gaia.share_held_permits(wanted, 1);
            -- The claim gets no permit and will not try again. So its worker no longer wants one.
            if answer = 'busy' and wait_ms <= 0 then
                perform gaia.share_held_permits(wanted, 0);
            end if;
            if answer <> 'free' then
                -- If the name has no concurrency, the claim can go on, and needs no row.
                answer := case answer when 'unlimited' then 'held' else answer end;
                return;
            end if;
        end if;
        insert into gaia.pull_hold (worker, epoch, subsystem, key, token, is_permit, name, use_number)
        values (the_worker, the_epoch, the_subsystem, the_key, the_token, wants_permit, the_name, the_use)
        returning id into wanted.id;
    elsif wanted.use_number < the_use then
        update gaia.pull_hold set use_number = the_use where id = wanted.id;
    end if;
    answer := 'held';
    if wants_permit then
        return;
    end if;
    update gaia.pull_hold set is_returned = false where id = wanted.id and is_returned;
    select case entered.answer when 'held' then 'held' when 'fenced' then 'stale' else 'busy' end, entered.token into answer, lock_token
    from gaia.lock_enter(
        the_worker, the_epoch, array[the_name], array[wanted.id], array[the_subsystem || '/' || the_key], array[wait_ms]) entered;
    if answer <> 'held' and wait_ms <= 0 then
        perform gaia.release_holds(array[wanted]);
    end if;
end $$;
