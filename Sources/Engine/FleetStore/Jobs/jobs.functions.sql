-- The rules that all statements about jobs share.

-- Call this for jobs that you have locked, when you give them a row in another table or must hear of their end. The short completion
-- then skips them, and the engine asks the capabilities about them. A job's ctid changes, unless it was attached before.
create or replace function gaia.attach(subsystems text[], keys text[]) returns void
language plpgsql set plan_cache_mode = force_generic_plan as $$
begin
    update gaia.job set is_plain = false
    where ctid = any (array(
        select (select ctid from gaia.job where subsystem = given.subsystem and key = given.key and is_plain)
        from unnest(subsystems, keys) as given (subsystem, key)));
end $$;

-- Like gaia.attach, for one job that you have not locked. Returns false if it is plain, and another transaction has locked it.
create or replace function gaia.try_attach(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
begin
    update gaia.job set is_plain = false
    where ctid = (select ctid from gaia.job where subsystem = the_subsystem and key = the_key and is_plain for no key update skip locked);
    return found or not exists (select from gaia.job where subsystem = the_subsystem and key = the_key and is_plain);
end $$;

-- Whether a job can start: it is queued, it is due, or its worker was lost. A job enqueued from SQL must have been normalised first.
create or replace function gaia.is_takeable(job gaia.job) returns boolean
language sql stable as $$
    select job.is_normalised and case job.state
        when 'queued' then true
        when 'running' then not gaia.epoch_lives(job.worker, job.epoch)
        else job.finished_at is null and job.not_before <= now() end
$$;

-- Whether a worker has claimed the job since it was stored. If an operator has retried the job, only claims since that retry count.
create or replace function gaia.has_begun(job gaia.job) returns boolean
language sql immutable as $$
    select job.state = 'running' or coalesce(job.claimed_at >= coalesce(job.retried_at, job.claimed_at), false)
$$;

-- Whether no handler has ever run this job. A first claim that has only ended the job, as in a cancelled run, does not count.
create or replace function gaia.has_never_run(job gaia.job) returns boolean
language sql stable as $$
    select job.claimed_at is null
        or job.state in ('cancelled', 'discarded') and job.attempt = 0 and job.retried_at is null
            and (job.started_at = job.finished_at or gaia.why_ended(job.state, job.errors) = 'withdrawn') is true
            and not gaia.has_recorded_work(job)
$$;

-- Whether the ledger has this job, and the job has not reached a final state. It locks nothing.
create or replace function gaia.is_unfinished(the_subsystem text, the_key text) returns boolean
language sql stable as $$
    select exists (
        select from gaia.job
        where subsystem = the_subsystem and key = the_key and state in ('scheduled', 'queued', 'running', 'retrying'))
$$;

-- Asks the leader to publish the job now. If the job has ended, the leader publishes its result instead.
create or replace function gaia.publish_now(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select subsystem, key, now(), case when finished_at is null then 'scheduled' else 'answer' end
    from gaia.job where subsystem = the_subsystem and key = the_key
    on conflict (subsystem, key) do update set due_at = now(), reason = excluded.reason, worker = null, epoch = null;
end $$;

-- Deletes the waiters that have got their results. We skip a locked row, because another transaction is deleting it.
create or replace function gaia.delete_waiters(subsystems text[], keys text[], queues text[], ids text[]) returns void
language plpgsql as $$
begin
    delete from gaia.waiter
    where ctid = any (array(
        select locked.* from unnest(subsystems, keys, queues, ids) as given (subsystem, key, queue, id), lateral (
            select ctid from gaia.waiter
            where (subsystem, key, reply_to, correlation_id) = (given.subsystem, given.key, given.queue, given.id)
            for update skip locked) locked));
end $$;

-- Gives each named step a new revision: the suffix of its idempotency key. With a counter, we could get 'order~2', which might be
-- another job's key. So we use a random number.
create or replace function gaia.with_revision(revisions jsonb, names text[]) returns jsonb
language sql as $$
    select coalesce(revisions, '{}') || coalesce(jsonb_object_agg(name, 100000000 + floor(random() * 900000000)::integer), '{}')
    from unnest(names) name
$$;

-- Returns the suffix, such as '~518302941', that makes an idempotency key new after a retry changed the payload or repeated a step.
-- `name` is the name of a step, or '' for the job itself. The steps of a job whose key was used before all have a suffix.
create or replace function gaia.revision_suffix(revisions jsonb, name text) returns text
language sql immutable as $$ select coalesce('~' || coalesce(revisions ->> name, case when name <> '' then revisions ->> '/' end), '') $$;

-- Returns when a message was published, or '-infinity' if `sent` is missing or implausible. `sent` is by the producer's or broker's clock.
create or replace function gaia.publish_time(sent timestamptz) returns timestamptz
language sql stable as $$
    select case when now() - sent between interval '-1 second' and interval '90 days' then least(sent, now()) else '-infinity' end
$$;

-- Returns how many microseconds a job waited for its first attempt, or null if this is a later attempt. If the job's message had no publish
-- time, we count from when the job was stored.
create or replace function gaia.first_wait(created timestamptz, queued timestamptz, started timestamptz, claimed timestamptz)
returns bigint
language sql immutable as $$
    select case when started = claimed then
        (date_part('epoch', started - case when isfinite(queued) then queued else nullif(created, started) end) * 1e6)::bigint end
$$;

-- Asks the leader to check, after this transaction commits, whether a job can continue.
create or replace function gaia.wake_later(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.wake (subsystem, key) values (the_subsystem, the_key);
end $$;

drop trigger if exists notify on gaia.wake;
create constraint trigger notify after insert on gaia.wake initially deferred
for each row when (not new.is_quiet) execute function gaia.notify_at_commit('gaia_wake');

-- Tells the leader that a job is due: see notifying.functions.sql.
drop trigger if exists notify on gaia.scheduled_job;
create constraint trigger notify after insert or update of due_at on gaia.scheduled_job initially deferred
-- A job with a delay of less than a second notifies too, because the leader's next poll would be too late for it.
for each row when (new.due_at <= now() or new.reason = 'scheduled' and new.due_at < now() + interval '1 second')
execute function gaia.notify_at_commit('gaia_scheduled_job');

-- Lists the distinct epochs that have 'recheck' rows in gaia.scheduled_job. The recursion needs only one index lookup for each epoch.
create or replace recursive view gaia.rechecked_epoch (worker, epoch) as
    (select worker, epoch from gaia.scheduled_job where worker is not null order by worker, epoch limit 1)
    union all
    select next.* from rechecked_epoch previous, lateral (
        select worker, epoch from gaia.scheduled_job
        where worker is not null and (worker, epoch) > (previous.worker, previous.epoch) order by worker, epoch limit 1) next;
