-- Pull workers: workers that claim jobs over HTTP. Sessions are pull workers of the subsystem 'session'.
--
--   broker ─▶ gaia.offer ─claim─▶ gaia.pull_claim ─complete─▶ gaia.scheduled_job ('answer') ─▶ the leader publishes the result
--
-- gaia.job still decides who owns a job. Rows of gaia.offer and gaia.pull_claim change only while the job's row is locked.

-- 'push': gets its jobs from the broker. 'pull': claims them over HTTP. 'intake': the part of `gaia web` that moves jobs from the
-- broker to gaia.offer.
alter table gaia.worker add column mode text not null default 'push' check (mode in ('push', 'pull', 'intake'));

-- The subsystems that pull workers serve, with the defaults for their jobs.
create table gaia.pull_subsystem (
    name text primary key,
    attempts_max integer not null check (attempts_max between 1 and 1000),
    -- How long a claim lasts without progress.
    claim_limit_ms bigint not null check (claim_limit_ms > 0),
    repeatable boolean not null
);
insert into gaia.pull_subsystem values ('session', 3, 600000, true);

-- Only one kind of worker serves a subsystem.
create function gaia.check_worker_mode() returns trigger
language plpgsql as $$
declare
    pulled text;
begin
    -- Waits for a switch that is in progress: see subsystem-pull.sql.
    lock table gaia.pull_subsystem in share mode;
    select p.name into pulled from gaia.pull_subsystem p where p.name = any (new.subsystems);
    if found then
        raise exception 'pull workers serve the subsystem %; to switch it to Swift workers: gaia subsystem add %', pulled, pulled
            using errcode = 'GA007';
    end if;
    return new;
end $$;
create trigger worker_mode before insert or update of epoch on gaia.worker
for each row when (new.mode = 'push' and new.state <> 'gone') execute function gaia.check_worker_mode();

-- The secrets of pull workers.
create table gaia.access_token (
    id bigint generated always as identity primary key,
    name text not null unique,
    -- SHA-256 of the secret, in hexadecimal. Secrets are 256 random bits, so a slow hash would add nothing.
    hash text not null unique,
    subsystems text[] not null,
    -- The only worker name that can use it; null for any name.
    worker_name text,
    created_at timestamptz not null default now()
);

-- What a pull worker has in addition to its row in gaia.worker.
create table gaia.pull_worker (
    worker bigint primary key references gaia.worker on delete cascade,
    access_token bigint not null,
    kind text not null,
    capabilities text[] not null,
    -- An operator has drained it. This still holds if it loses its lease and comes back.
    drained boolean not null default false,
    -- Counts its claim requests. Only the last one can get jobs: the client of an earlier one may be gone.
    poll bigint not null default 0,
    busy_until timestamptz,
    -- It waits for a person while it has a question without an answer.
    question text,
    answer text
) with (fillfactor = 50);
create unique index worker_pull_name on gaia.worker (name) where mode = 'pull' and state <> 'gone';

-- The lessons that a session prefers: its own, which has no hours, and others at certain hours of the day.
create table gaia.preference (
    worker bigint not null references gaia.worker on delete cascade,
    lesson text not null,
    starts time,
    ends time,
    zone text
);
create index preference_lesson on gaia.preference (lesson);
create index preference_worker on gaia.preference (worker);

-- A lesson groups tasks. It needs a row only to have a title or to be closed.
create table gaia.lesson (
    name text primary key,
    title text not null default '',
    closed boolean not null default false
);

-- What decides who gets a job of the subsystem 'session'. The row is deleted with its job.
create table gaia.task (
    key text primary key,
    lesson text,
    title text not null,
    priority integer not null,
    capabilities text[] not null,
    paths text[] not null,
    -- The paths and all directories above them. Two tasks overlap if a path of one is a prefix of the other.
    prefixes text[] not null,
    -- The last notes of the sessions that worked on it.
    notes jsonb not null default '[]'
) with (fillfactor = 70);
create index task_lesson on gaia.task (lesson);

create function gaia.delete_task() returns trigger
language plpgsql as $$
begin
    delete from gaia.task where key = old.key;
    return null;
end $$;
create trigger job_task after delete on gaia.job
for each row when (old.subsystem = 'session') execute function gaia.delete_task();

-- Queued jobs that wait for a pull worker.
create table gaia.offer (
    subsystem text not null,
    key text not null,
    -- Offers that agree in the next six columns are in one bucket. A worker that can take one of them can take all, unless their
    -- paths are in use. So a claim compares buckets and not offers. A bucket's name is SUBSYSTEM/HASH.
    bucket text collate "C" not null,
    type text not null,
    priority integer not null,
    lesson text,
    capabilities text[] not null,
    -- Two workers died with this job, so it goes to a worker that has no other.
    alone boolean not null,
    -- The session that could not finish this task. Others get it first.
    last_worker bigint,
    paths text[] not null,
    prefixes text[] not null,
    -- When the job was first due, and when it was last offered.
    since timestamptz not null,
    offered_at timestamptz not null default now(),
    primary key (subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index offer_bucket on gaia.offer (bucket, since);

-- Jobs that pull workers run. They have no unacknowledged message, so the leader finds them here when their worker dies.
create table gaia.pull_claim (
    subsystem text not null,
    key text not null,
    worker bigint not null,
    epoch integer not null,
    token bigint not null,
    -- The client's id of the claim request. A repeat of the request gets the same jobs.
    request text not null,
    -- How many responses with this job may have reached the worker.
    responses integer not null default 1,
    alone boolean not null,
    paths text[] not null,
    prefixes text[] not null,
    -- The leader ends the attempt when `extensions` has not changed for `limit_ms`, or `deadline_ms` after the claim.
    extensions bigint not null default 0,
    limit_ms bigint not null,
    deadline_ms bigint,
    primary key (subsystem, key)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index pull_claim_worker on gaia.pull_claim (worker);
create index pull_claim_paths on gaia.pull_claim using gin (paths, prefixes) with (fastupdate = off);

-- How claims ended. A repeat of the request gets the same answer, even if the job has run again since.
create table gaia.pull_receipt (
    worker bigint not null,
    epoch integer not null,
    subsystem text not null,
    key text not null,
    token bigint not null,
    verb text not null,
    state text not null,
    at timestamptz not null default now(),
    primary key (key, subsystem, token, worker, epoch)
);
create index pull_receipt_age on gaia.pull_receipt (at);

-- Pull workers whose epoch has not ended. Only those with the status 'ready' get jobs.
create view gaia.live_pull_worker as
select w.id, w.epoch, w.name, w.subsystems, w.slots, p.capabilities,
    case when w.state = 'draining' then 'draining'
        when p.question is not null and p.answer is null then 'waiting'
        when p.busy_until > now() then 'busy'
        else 'ready' end as status
from gaia.worker w
cross join lateral (select * from gaia.pull_worker where worker = w.id offset 0) p
where w.state <> 'gone';

-- Pull workers that can take another job now.
create view gaia.free_pull_worker as
select w.id, w.subsystems, w.capabilities, c.jobs
from gaia.live_pull_worker w
cross join lateral (
    select count(*) as jobs, bool_or(alone) as alone from gaia.pull_claim where worker = w.id and epoch = w.epoch
) c
where w.status = 'ready' and c.jobs < w.slots and c.alone is not true;

-- Offers whose paths no running task uses.
create view gaia.open_offer as
select o.*
from gaia.offer o
where o.paths = '{}' or not exists (select from gaia.pull_claim c where c.paths && o.prefixes or c.prefixes && o.paths);

-- The oldest offer of each bucket whose name begins with `prefix`. It takes one index lookup per bucket, however many offers there
-- are (a loose index scan). The plan is made while the table is small, so it must not choose to read all offers and sort them.
create function gaia.offer_heads(prefix text) returns setof gaia.offer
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
create view gaia.offer_head as select * from gaia.offer_heads('');

-- Buckets that no live worker can take, and why.
create view gaia.stuck_bucket as
select h.bucket, h.subsystem, h.lesson, h.since,
    case when h.capabilities = '{}' then format('no pull worker serves %s', h.subsystem)
        else format('no session has the capabilities %s', array_to_string(h.capabilities, ', ')) end as reason
from gaia.offer_head h
where not exists (
    select from gaia.live_pull_worker w
    where w.status <> 'draining' and h.subsystem = any (w.subsystems) and w.capabilities @> h.capabilities);

-- How far each task is. A task is stuck if it cannot go on without a person.
create view gaia.task_stage as
select t.key, t.lesson, t.title, t.priority, j.finished_at is not null as has_ended,
    exists (select from gaia.cancellation c where c.subsystem = 'session' and c.key = t.key) as is_cancelling,
    case when j.state = 'succeeded' then 'done'
        when j.state = 'discarded' then 'failed'
        when j.state = 'cancelled' then 'cancelled'
        when s.reason is not null then 'stuck'
        when j.state = 'running' then 'running'
        else 'waiting' end as stage,
    coalesce(s.reason, case when j.state = 'running' then (select w.name from gaia.worker w where w.id = j.worker)
        else j.errors -> -1 ->> 'message' end, '') as detail
from gaia.task t
join gaia.job j on j.subsystem = 'session' and j.key = t.key
cross join lateral (
    select case j.state
        when 'indeterminate' then 'it may have taken effect; decide with: gaia job resolve'
        when 'running' then (
            select format('%s waits for a person', w.name) from gaia.live_pull_worker w
            where w.id = j.worker and w.status = 'waiting')
        when 'queued' then (select jsonb_object_agg(b.bucket, b.reason) from gaia.stuck_bucket b)
            ->> (select o.bucket from gaia.offer o where o.subsystem = 'session' and o.key = t.key)
        end as reason
    offset 0
) s;

revoke execute on function gaia.check_worker_mode, gaia.delete_task from public;
