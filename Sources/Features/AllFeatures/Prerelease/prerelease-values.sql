-- Fills the new columns, and rewrites the values whose meaning has changed.

-- Jobs

update gaia.job set release = worker.release from gaia.worker where worker.id = job.worker and worker.release is not null;

-- A job was dropped by deleting it from the list of discarded jobs.
update gaia.job set is_dropped = true
where state = 'discarded' and not exists (select from gaia.discarded_job where subsystem = job.subsystem and key = job.key);

-- Only its producer named the parent of a job.
update gaia.job
set parent_subsystem = parent.subsystem, parent_key = parent.key, parent_created_at = parent.created_at,
    has_own_run = job.run is not null and job.run is distinct from parent.run,
    is_planned = exists (
        select from gaia.dependency
        where (subsystem, key, upstream_subsystem, upstream_key) = (job.subsystem, job.key, parent.subsystem, parent.key)
          and plan_token is not null)
from gaia.job parent
where job.producer = parent.subsystem || '/' || parent.key and parent.created_at <= job.created_at;

-- All senders were trusted. Without a sender, the job of a schedule would now have no grants.
update gaia.job set sender = 'sql' where starts_with(producer, 'cron ') and state <> 'succeeded';

update gaia.dependency set is_detached = true
where (is_call or progress = 'done') and not exists (select from gaia.job where subsystem = upstream_subsystem and key = upstream_key)
  and exists (select from gaia.job where subsystem = dependency.subsystem and key = dependency.key and finished_at is not null);

-- Steps

-- Steps began in the order of their numbers. In `steps_before`, 0 meant that the handler had caught the failure, and null that it had not.
update gaia.step
set began = number, is_repeatable = step.state <> 'started', failures = (kind = 'step' and step.state = 'failed')::integer,
    steps_before = case when step.finished_at is null then null when steps_before = 0 then number
        when step.state in ('failed', 'timed-out', 'cancelled') then coalesce(steps_before, job.steps) else number end
from gaia.job
where (job.subsystem, job.key) = (step.subsystem, step.key);

update gaia.step set state = 'unstorable', output = '{"message":"it exceeds the limit for the results of a job"}' where state = 'too-large';

-- The handler has undone its work after this wait was cancelled. So a retry must not go on from here as if that work still stood.
update gaia.step
set state = 'failed',
    output = jsonb_build_object('kind', 'cancelled', 'code', 'cancelled', 'state', 'cancelled', 'message', step.output::jsonb)::text
from gaia.job
where (job.subsystem, job.key) = (step.subsystem, step.key) and step.state = 'cancelled' and step.steps_before < job.steps;
update gaia.step set state = 'withdrawn', output = null, finished_at = null, steps_before = null, awaited_by = null
where state = 'cancelled';

alter table gaia.step add constraint step_state_check check (state in (
    'running', 'started', 'retrying', 'waiting', 'succeeded', 'failed', 'timed-out', 'withdrawn', 'again', 'skipped', 'erased',
    'unstorable', 'removed'));

update gaia.job
set steps_begun = steps,
    step_bytes = (select coalesce(sum(octet_length(output)), 0) from gaia.step where subsystem = job.subsystem and key = job.key),
    -- A job that was cancelled in a wait ran once more, so its steps declared no undos: see gaia.has_undeclared_undos.
    undos_doubted = finished_at is null and (waited_token = token or is_undoing) is true and not erased,
    -- The suffix of a corrected payload was part of each step's idempotency key. Without one, a step would get the key that it had before
    -- the correction. But the suffix would also give a call that must run again another child.
    revisions = case when revisions ? '' and not exists (
            select from gaia.step where subsystem = job.subsystem and key = job.key and kind = 'call' and state <> 'succeeded')
        then revisions || jsonb_build_object('/', revisions -> '') else revisions end
where steps > 0 or revisions is not null;

-- Jobs that undo their work

update gaia.job set is_undoing = false where is_undoing and (state = 'cancelled' or is_dropped or erased and finished_at is not null);
update gaia.job
set ends_as = 'cancelled', ending_since = case when finished_at is null then now() end, deadline_at = null, expires_at = null,
    ending_error = jsonb_build_object(
        'kind', 'cancelled', 'code', 'cancelled', 'worker', '', 'attempt', attempt,
        'message', coalesce((select reason from gaia.cancellation where subsystem = job.subsystem and key = job.key), 'cancelled'),
        'at', to_char(now() at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'))
where is_undoing;
update gaia.job set undos_doubted = true where is_undoing and not erased;
-- The replay may be due already, so the steps get their marks now: see gaia.assume_undos.
update gaia.step set undo = 'on-cancel'
from gaia.job
where (job.subsystem, job.key) = (step.subsystem, step.key) and job.is_undoing and job.undos_doubted and step.state = 'succeeded'
  and kind in ('step', 'call');
-- After a failover we cannot tell undos that were never declared from lost ones. This makes such a job stop for an operator.
insert into gaia.type_with_undo (type) select distinct type from gaia.job where undos_doubted and steps_doubted;
-- A job that winds down cancels its children, but these ones undo its work.
update gaia.job child set is_child = false
from gaia.step, gaia.job caller
where (child.subsystem, child.key) = (step.child_subsystem, step.child_key) and (caller.subsystem, caller.key) = (step.subsystem, step.key)
  and caller.is_undoing and step.state = 'waiting';
update gaia.indeterminate_job listed set cause = 'undo'
from gaia.job where (job.subsystem, job.key) = (listed.subsystem, listed.key) and job.is_undoing;
insert into gaia.wake (subsystem, key) select subsystem, key from gaia.job where is_undoing and finished_at is null;

-- The backlog

update gaia.backlog set must_run_alone = true where priority = 2000;
update gaia.lane set must_run_alone = true where priority = 2000;
-- A take had the next number of a sequence, and now has the number of picks. That must not fall below those of earlier takes.
update gaia.backlog_clock
set picks = greatest(oldest_take, (select max(take_number) from gaia.backlog where subsystem = backlog_clock.subsystem));
update gaia.backlog_clock set skip_at = picks + picks_left;
alter table gaia.backlog_clock drop picks_left;

-- Workers and requests

update gaia.worker
set gone_reason = case when state = 'gone' then case when lease_until = gone_at then 'left' else 'lost' end end,
    are_results_resent = doubted_until is not distinct from '-infinity', doubted_until = nullif(doubted_until, '-infinity');

-- A worker's notices were texts, and now have a kind.
update gaia.worker
set load = (
    select jsonb_object_agg(name, report || jsonb_build_object('notices', (
        select coalesce(jsonb_agg(jsonb_build_object('kind', 'plain', 'text', notice)), '[]')
        from jsonb_array_elements(report -> 'notices') notice)))
    from jsonb_each(load) as reports (name, report))
where load @? '$.*.notices[*]';

update gaia.request
set id = encode(sha256(convert_to(id, 'UTF8')), 'hex'), is_released = begun_at = '-infinity',
    begun_at = case begun_at when '-infinity' then sent_at else begun_at end;
update gaia.unfinished_job set key = encode(sha256(convert_to(key, 'UTF8')), 'hex') where subsystem = '(run)';

-- A filter has three more members.
update gaia.bulk_action set filter = '{"worker": "", "error": "", "payload": ""}' || filter where filter is not null;

update gaia.operator_action
set target_kind = case when verb like '% run' then 'run' when verb like '% bulk action' then 'bulk_action' else 'lock' end
where verb in ('cancel run', 'retry run', 'release lock') or verb like '% bulk action';

-- Tokens

-- Whoever could send a job could use any name in it, and a worker any lock or limit. Each of these now needs a grant.
update gaia.token
set grants = grants || array(
    select distinct added
    from unnest(grants) held
    join (values
        ('^(enqueue|work):', '{key:*, group:*, run:*}'::text[]),
        ('^work:', '{lock:*, limit:*}'),
        ('^enqueue:file\.(hash|list|parse-json|parse-xml|read|stat)\.', '{read-file:*}'),
        ('^enqueue:(\*|file|api|browser|network|process)$', '{write-file:*}'),
        ('^enqueue:(file\.(append|copy|delete|move|write)|api|browser|network\.download|process)\.', '{write-file:*}'),
        ('^enqueue:(\*|process)($|\.)', '{command:*}')
    ) rule (pattern, implied) on held ~ pattern, unnest(implied) added
    order by added)
where '*' <> all (grants);
