-- The views and triggers of pull workers, and the functions that offer jobs to them.

-- Only one kind of worker serves a subsystem.
create or replace function gaia.check_worker_mode() returns trigger
language plpgsql as $$
declare
    pulled text;
begin
    -- Waits for a switch that is in progress: see `SQL.subsystemPull`.
    lock table gaia.pull_subsystem in share mode;
    select p.name into pulled from gaia.pull_subsystem p where p.name = any (new.subsystems);
    if found then
        raise exception 'pull workers serve the subsystem %; to switch it to Swift workers: gaia subsystem set % --swift', pulled, pulled
            using errcode = 'GA007';
    end if;
    return new;
end $$;
create or replace trigger worker_mode before insert or update of epoch on gaia.worker
for each row when (new.mode = 'push' and new.state <> 'gone') execute function gaia.check_worker_mode();

create or replace function gaia.delete_task() returns trigger
language plpgsql as $$
begin
    delete from gaia.task where key = old.key;
    return null;
end $$;
create or replace trigger job_task after delete on gaia.job
for each row when (old.subsystem = 'session') execute function gaia.delete_task();
create or replace trigger job_task_erased after update of payload on gaia.job
for each row when (new.subsystem = 'session' and new.erased and new.finished_at is not null) execute function gaia.delete_task();

-- Pull workers whose epoch has not ended. Only those with the status 'ready' get jobs.
create or replace view gaia.live_pull_worker as
select w.id, w.epoch, w.name, w.subsystems, w.slots, p.capabilities,
    case when w.state = 'draining' then 'draining'
        when p.question is not null and p.answer is null then 'waiting'
        when p.busy_until > now() then 'busy'
        else 'ready' end as status
from gaia.worker w
cross join lateral (select * from gaia.pull_worker where worker = w.id offset 0) p
where w.state <> 'gone';

-- Pull workers that can take another job now.
create or replace view gaia.free_pull_worker as
select w.id, w.subsystems, w.capabilities, c.jobs
from gaia.live_pull_worker w
cross join lateral (
    select count(*) as jobs, bool_or(alone) as alone from gaia.pull_claim where worker = w.id and epoch = w.epoch
) c
where w.status = 'ready' and c.jobs < w.slots and c.alone is not true;

-- Offers whose paths no running task uses.
create or replace view gaia.open_offer as
select o.*
from gaia.offer o
where o.paths = '{}' or not exists (select from gaia.pull_claim c where c.paths && o.prefixes or c.prefixes && o.paths);

-- The oldest offer of each bucket whose name begins with `prefix`. It takes one index lookup per bucket, however many offers there
-- are (a loose index scan). The plan is made while the table is small, so it must not choose to read all offers and sort them.
create or replace function gaia.offer_heads(prefix text) returns setof gaia.offer
language plpgsql stable rows 20 set enable_sort = off as $$
begin
    return query
    with recursive head as (
        (select * from gaia.offer where bucket > prefix and bucket < prefix || '~' order by bucket, since limit 1)
        union all
        select o.*
        from head h
        cross join lateral (
            select * from gaia.offer where bucket > h.bucket and bucket < prefix || '~' order by bucket, since limit 1
        ) o
    )
    select * from head;
end $$;
create or replace view gaia.offer_head as select * from gaia.offer_heads('');

-- Buckets that no live worker can take, and why.
create or replace view gaia.stuck_bucket as
select h.bucket, h.subsystem, h.lesson, h.since,
    case when h.capabilities = '{}' then format('no pull worker serves %s', h.subsystem)
        else format('no session has the capabilities %s', array_to_string(h.capabilities, ', ')) end as reason
from gaia.offer_head h
where not exists (
    select from gaia.live_pull_worker w
    where w.status <> 'draining' and h.subsystem = any (w.subsystems) and w.capabilities @> h.capabilities);

revoke execute on function gaia.check_worker_mode, gaia.delete_task from public;

-- How jobs get into gaia.offer: from the broker, and back from a pull worker. The caller of each function but the last must have
-- locked the job's row.

-- Discards a queued job without running it.
create or replace function gaia.discard_queued(the_subsystem text, the_key text, code text, message text) returns void
language plpgsql as $$
begin
    update gaia.job
    set state = 'discarded', token = token + 1, finished_at = now(),
        errors = gaia.with_error(errors, jsonb_build_object(
            'kind', 'permanent', 'code', code, 'message', message, 'attempt', attempt, 'worker', '', 'at', gaia.time_text(now())))
    where subsystem = the_subsystem and key = the_key;
    perform gaia.publish_now(the_subsystem, the_key);
end $$;

-- Offers a queued job to pull workers. If there is a request to cancel it, it is cancelled instead.
create or replace function gaia.put_offer(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    perform gaia.cancel(c.subsystem, c.key, c.reason)
    from gaia.cancellation c where c.subsystem = the_subsystem and c.key = the_key;
    if found then
        return;
    end if;
    insert into gaia.offer (
        subsystem, key, bucket, type, priority, lesson, capabilities, alone, last_worker, paths, prefixes, since)
    select j.subsystem, j.key, j.subsystem || '/' || left(encode(sha256(convert_to(b::text, 'UTF8')), 'hex'), 32), b.*,
        coalesce(t.paths, '{}'), coalesce(t.prefixes, '{}'), coalesce(j.replayed_at, j.due_at, j.created_at)
    from gaia.job j
    left join gaia.task t on j.subsystem = 'session' and t.key = j.key
    cross join lateral (
        -- Urgent jobs come before all priorities.
        select j.type, coalesce(t.priority, 0) + case when j.urgent then 1000 else 0 end as priority, t.lesson,
            coalesce(t.capabilities, '{}') as capabilities, j.crashes >= 2 as alone,
            (select w.id from gaia.worker w
                where j.subsystem = 'session' and w.id = j.worker and w.epoch = j.epoch) as last_worker
    ) b
    where j.subsystem = the_subsystem and j.key = the_key
    on conflict (subsystem, key) do nothing;
    perform pg_notify('gaia_offer', '');
end $$;

-- Takes a running job from an epoch that has ended, by the rules of `SQL.claim`. That costs no attempt. But the job ends if it must
-- not be repeated, or if its worker died while it ran alone.
create or replace function gaia.rescue_job(j gaia.job) returns void
language plpgsql as $$
declare
    -- A worker that leaves ends its own lease. That is no crash.
    has_left constant boolean := exists (
        select from gaia.worker w where w.id = j.worker and w.epoch = j.epoch + 1 and w.lease_until = w.gone_at);
    becomes constant text := case when has_left and j.repeatable then 'running' else gaia.claimed_state(j, 'running', 0, 0) end;
    has_ended constant boolean := becomes <> 'running';
begin
    update gaia.job
    set state = case when has_ended then becomes else 'queued' end,
        attempt = attempt - case when has_ended then 0 else 1 end,
        token = token + case when has_ended then 1 else 0 end,
        crashes = case when has_left then crashes else gaia.crashes_of(j) end,
        finished_at = case when has_ended then now() end,
        errors = case when has_left and not has_ended then errors else gaia.with_error(errors,
            gaia.error_of(subsystem, key, becomes, attempt, worker) || jsonb_build_object('lost', worker || '/' || epoch)) end
    where subsystem = j.subsystem and key = j.key;
    delete from gaia.pull_claim where subsystem = j.subsystem and key = j.key;
    if has_ended then
        perform gaia.publish_now(j.subsystem, j.key);
    else
        perform gaia.put_offer(j.subsystem, j.key);
    end if;
end $$;

-- Stores and offers a job that came from the broker. Returns
-- - 'offered': the ledger is responsible for the job now, so its message can be acknowledged;
-- - 'other': `SQL.classify` finds out what to do.
-- `task` has the columns of gaia.task, and is null in other subsystems. `attempts_max` is 0 for the subsystem's own number.
create or replace function gaia.offer_job(
    subsystem text, key text, type text, payload text, reply_to text, correlation_id text, subject text, traceparent text,
    producer text, attempts_max integer, deadline_ms bigint, backoff text, urgent boolean, task jsonb
) returns text
language plpgsql as $$
#variable_conflict use_variable
declare
    rules gaia.pull_subsystem;
    stored gaia.job;
begin
    -- No row if the subsystem was switched to Swift workers just now. Then the leader sends the offer back to the broker.
    select * into rules from gaia.pull_subsystem p where p.name = subsystem;
    insert into gaia.job as j (
        subsystem, key, type, state, attempts_max, payload, payload_hash, reply_to, correlation_id, subject, traceparent,
        producer, deadline, repeatable, backoff, urgent)
    values (
        subsystem, key, type, 'queued', coalesce(nullif(attempts_max, 0), rules.attempts_max, 0), payload,
        sha256(convert_to(payload, 'UTF8')), reply_to, correlation_id, subject, traceparent, producer,
        deadline_ms * interval '1 millisecond',
        rules.repeatable is not false and not exists (select from gaia.job_type t where t.name = type and not t.repeatable),
        backoff, urgent)
    on conflict on constraint job_pkey do update
    set state = case j.state when 'running' then 'running' else 'queued' end,
        attempts_max = coalesce(nullif(j.attempts_max, 0), excluded.attempts_max),
        repeatable = j.repeatable and excluded.repeatable,
        due_at = coalesce(j.due_at, case when j.claimed_at is null then j.not_before end),
        not_before = null
    where j.type = excluded.type and j.payload_hash = excluded.payload_hash
      and (j.state = 'queued'
        or j.state in ('scheduled', 'retrying') and j.not_before <= now()
        or j.state = 'running' and not exists (
            select from gaia.worker w where w.id = j.worker and w.epoch = j.epoch and w.state <> 'gone'))
    returning j.* into stored;
    -- The job of an erased person ends when it is stored.
    if not found or stored.state = 'cancelled' then
        return 'other';
    end if;

    if task is not null then
        insert into gaia.task (key, lesson, title, priority, capabilities, paths, prefixes)
        select key, t.lesson, t.title, t.priority, t.capabilities, t.paths, t.prefixes
        from jsonb_populate_record(null::gaia.task, task) t
        -- An operator can replay a task with another payload.
        on conflict on constraint task_pkey do update
        set lesson = excluded.lesson, title = excluded.title, priority = excluded.priority,
            capabilities = excluded.capabilities, paths = excluded.paths, prefixes = excluded.prefixes;
    end if;
    if stored.state = 'running' then
        perform gaia.rescue_job(stored);
    -- A trigger on gaia.task can have discarded the job.
    elsif task is null or (select j.state = 'queued' from gaia.job j where j.subsystem = subsystem and j.key = key) then
        perform gaia.put_offer(subsystem, key);
    end if;

    -- A repeat gets its own reply.
    if reply_to is not null and (reply_to, coalesce(correlation_id, key))
        is distinct from (stored.reply_to, coalesce(stored.correlation_id, key)) then
        insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
        values (subsystem, key, reply_to, coalesce(correlation_id, key))
        on conflict do nothing;
    end if;
    return 'offered';
end $$;

revoke execute on function gaia.discard_queued, gaia.put_offer, gaia.rescue_job, gaia.offer_job from public;
