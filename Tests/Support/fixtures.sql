-- Fixtures: the states that a test cannot reach through the product's operations, or only by waiting. They are in five groups:
-- time passes, rows are lost, jobs are seeded, jobs are changed, and the fleet around the jobs is changed.
--
-- A fixture does only what its name says. It skips the checks and the follow-up work of the real operation, but triggers still fire.
-- `keys` and `names` select the rows, in all subsystems: '{a,b}', or `array(select key from gaia.job where …)`. Null selects all rows.
-- New rows belong to the subsystem `test`, unless a parameter says otherwise.
--
-- A column hides a parameter of the same name. So the parameters of an update are called `new_…`.

create schema if not exists fixture;
-- Some tests connect as a restricted role. The functions have only the rights of their caller.
grant usage on schema fixture to public;

create or replace function fixture.selects(names text[], name text) returns boolean
language sql immutable as $$ select names is null or name = any (names) $$;

-- Locks and attaches jobs, and gives them a row in a table such as gaia.job_order if they have none. You can then update that row.
create or replace function fixture.provide_rows(relation regclass, keys text[] default null) returns void
language plpgsql as $$
declare
    -- Only this table has a column without a default.
    names constant text := 'subsystem, key' || case when relation = 'gaia.job_family'::regclass then ', created_at' else '' end;
begin
    perform from gaia.job where fixture.selects(keys, key) order by subsystem, key for no key update;
    update gaia.job set is_plain = false where is_plain and fixture.selects(keys, key);
    execute format('insert into %s (%s) select %2$s from gaia.job where fixture.selects($1, key) on conflict do nothing', relation, names)
    using keys;
end $$;

-- Time passes ---------------------------------------------------------------------------------------------------------------------------

-- The times that a test can move. `named_by` is the column that `names` refers to.
create or replace view fixture.timer (name, relation, time_column, named_by) as values
    ('job created',           'gaia.job',              'created_at',      'key'),
    ('job ending',            'gaia.job_steps',        'ending_since',    'key'),
    ('job delay',             'gaia.job',              'not_before',      'key'),
    ('job expiry',            'gaia.job_deadline',     'expires_at',      'key'),
    ('job deadline',          'gaia.job_deadline',     'deadline_at',     'key'),
    ('job claimed',           'gaia.job',              'claimed_at',      'key'),
    ('job finished',          'gaia.job',              'finished_at',     'key'),
    ('message seen',          'gaia.job',              'message_seen_at', 'key'),
    ('scheduled row',         'gaia.scheduled_job',    'due_at',          'key'),
    ('step wait',             'gaia.step',             'until',           'name'),
    ('signal sent',           'gaia.signal',           'sent_at',         'key'),
    ('dependency added',      'gaia.dependency',       'since',           'key'),
    ('discard listed',        'gaia.discarded_job',    'at',              'key'),
    ('dead letter listed',    'gaia.dead_letter',      'at',              'key'),
    ('cancel requested',      'gaia.cancellation',     'requested_at',    'key'),
    ('run cancel requested',  'gaia.run_cancellation', 'requested_at',    'run'),
    ('run cancel sweep',      'gaia.run_cancellation', 'sweep_at',        'run'),
    ('backlog entered',       'gaia.backlog',          'since',           'key'),
    ('backlog delay',         'gaia.backlog',          'not_before',      'key'),
    ('backlog taken',         'gaia.backlog',          'taken_at',        'key'),
    ('lane wait',             'gaia.lane',             'opens_at',        'subject'),
    ('lane charged',          'gaia.lane',             'charged_at',      'subject'),
    ('queue marked',          'gaia.queue',            'marked_at',       'subsystem'),
    ('queue wait began',      'gaia.queue_wait',       'since',           'subsystem'),
    ('limit used',            'gaia.limit_bucket',     'at',              'name'),
    ('limit closure',         'gaia.limit_closed',     'until',           'name'),
    ('limit wait',            'gaia.limit_wait',       'opens_at',        'name'),
    ('limit debt',            'gaia.limit_wait',       'paid_until',      'name'),
    ('lock lease',            'gaia.lock',             'expires_at',      'name'),
    ('lock wait',             'gaia.lock_waiter',      'until',           'request'),
    ('worker lease',          'gaia.worker',           'lease_until',     'name'),
    ('worker renewed',        'gaia.worker',           'renewed_at',      'name'),
    ('worker gone',           'gaia.worker',           'gone_at',         'name'),
    ('leader renewed',        'gaia.leader',           'renewed_at',      'name'),
    ('commits lost',          'gaia.timeline',         'lost_since',      'id'),
    ('timeline noticed',      'gaia.timeline',         'noticed_at',      'id'),
    ('subsystem removal',     'gaia.subsystem',        'removing_until',  'name'),
    ('next tick',             'gaia.cron',             'next_at',         'name'),
    ('tick retry',            'gaia.cron',             'retry_at',        'name'),
    ('tick checked',          'gaia.cron',             'checked_at',      'name'),
    ('tick skipped',          'gaia.cron_skip',        'at',              'name'),
    ('tick result check',     'gaia.cron_result',      'check_at',        'name'),
    ('bulk action changed',   'gaia.bulk_action',      'changed_at',      'id'),
    ('request sent',          'gaia.request',          'sent_at',         'sender'),
    ('operator acted',        'gaia.operator_action',  'at',              'target'),
    ('token expiry',          'gaia.token',            'expires_at',      'name'),
    ('sign-in expiry',        'gaia.browser_sign_in',  'expires_at',      'name'),
    ('instance changed',      'gaia.instance',         'since',           'name'),
    ('instance renewed',      'gaia.instance',         'renewed_at',      'name'),
    ('pull worker busy',      'gaia.pull_worker',      'busy_until',      'worker'),
    ('task entered',          'gaia.ready_task',       'since',           'key'),
    ('task ready',            'gaia.ready_task',       'ready_at',        'key'),
    ('alert created',         'usability.alert',       'created_at',      'class'),
    ('alert opened',          'usability.alert',       'opened_at',       'class'),
    ('alert closed',          'usability.alert',       'closed_at',       'class'),
    ('membership ended',      'usability.member',      'ended_at',        'learner'),
    ('class began work',      'usability.class',       'working_since',   'id'),
    ('usability ticked',      'usability.upkeep',      'ticked_at',       null),
    ('usability pruned',      'usability.upkeep',      'pruned_at',       null),
    ('usability review',      'usability.upkeep',      'review_due_at',   null);
grant select on fixture.timer to public;

-- Lists jobs again in gaia.job_batch, after their created_at has changed or they were filed. Jobs with the same time share a row.
create or replace function fixture.relist_jobs(names text[], only_subsystem text default null) returns void
language sql as $$
    with unlisted as (
        delete from gaia.job_batch where (names is null or keys && names) and subsystem = coalesce(only_subsystem, subsystem)
        returning subsystem, keys, created_at
    ), listed as (
        select subsystem, key, type, created_at, details_removed from gaia.job
        where fixture.selects(names, key) and subsystem = coalesce(only_subsystem, subsystem)
        union
        select job.subsystem, job.key, type, job.created_at, details_removed
        from unlisted, unnest(keys) as other (key), gaia.job_by_key(unlisted.subsystem, other.key) job
        where job.created_at = unlisted.created_at
    )
    insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys, kept_as)
    select count(*) = 1, created_at, gaia.key_hash(subsystem, min(key)), subsystem, type, array_agg(key order by key),
        case when filed_key is null then case when details_removed then 'succeeded' else 'details' end end
    from listed, lateral (select (select key from gaia.kept_job where key = listed.key and subsystem = listed.subsystem)) filed (filed_key)
    group by created_at, subsystem, type, details_removed, filed_key
    on conflict do nothing
$$;

-- For `set_time` and `age`. In `new_time`, %1$I is the old time and $1 is `value`.
create or replace function fixture.move_timer(timer_name text, new_time text, value anyelement, names text[]) returns void
language plpgsql as $$
declare
    timer fixture.timer;
begin
    select * into timer from fixture.timer known where known.name = timer_name;
    if not found then
        raise 'fixture.timer has no row "%"', timer_name;
    end if;
    -- A test can set the deadline or the expiry of a job that was sent without one.
    if timer.relation = 'gaia.job_deadline' and new_time = '$1' then
        perform fixture.provide_rows(timer.relation, names);
    end if;
    execute format('update %s set %I = %s where %s', timer.relation, timer.time_column, format(new_time, timer.time_column),
        case when names is null then 'true' else format('%I::text = any ($2)', timer.named_by) end)
    using value, names;
    if timer_name = 'job created' then
        execute format('update gaia.job_family set created_at = %s where fixture.selects($2, key)', format(new_time, 'created_at'))
        using value, names;
        -- A child names its parent by the time of its creation.
        execute format('update gaia.job_family set parent_created_at = %s where parent_key is not null and fixture.selects($2, parent_key)',
            format(new_time, 'parent_created_at'))
        using value, names;
        perform fixture.relist_jobs(names);
    end if;
end $$;

create or replace function fixture.set_time(timer text, moment timestamptz, names text[] default null) returns void
language sql as $$ select fixture.move_timer(timer, '$1', moment, names) $$;

-- A lease, a delay or a deadline ends now.
create or replace function fixture.expire(timer text, names text[] default null) returns void
language sql as $$ select fixture.set_time(timer, now(), names) $$;

-- Moves a time into the past, as if `span` had passed.
create or replace function fixture.age(timer text, span interval, names text[] default null) returns void
language sql as $$ select fixture.move_timer(timer, '%1$I - $1', span, names) $$;

-- As if the workers had asked for a lease of this length when they last renewed it.
create or replace function fixture.shorten_lease(span interval, names text[] default null) returns void
language sql as $$ update gaia.worker set lease_until = renewed_at + span where fixture.selects(names, name) $$;

-- Retention finds a job by its created_at, or by its `kept_from` if it is filed. So it would miss a job whose end a test has moved to
-- before those times, or that it has postponed itself. We skip locked jobs.
create or replace function fixture.show_aged_jobs_to_retention() returns void
language plpgsql as $$
declare
    aged record;
begin
    for aged in
        select subsystem, array_agg(key) as keys, array_agg(key) filter (where not is_plain) as attached
        from (
            select subsystem, key, is_plain from gaia.job
            where finished_at < created_at and not exists (select from gaia.kept_job where key = job.key and subsystem = job.subsystem)
            for update skip locked) locked
        group by subsystem
    loop
        -- A plain job stays plain, so that retention takes the same way as in a real fleet.
        update gaia.job_family set parent_created_at = parent.finished_at from gaia.job parent
        where (parent.subsystem, parent.key, parent.created_at) = (parent_subsystem, parent_key, parent_created_at)
          and parent.subsystem = aged.subsystem and parent.key = any (aged.keys) and parent.is_plain;
        update gaia.job set created_at = finished_at where subsystem = aged.subsystem and key = any (aged.keys) and is_plain;
        perform gaia.file_jobs(aged.subsystem, aged.attached);
        perform fixture.relist_jobs(aged.keys, aged.subsystem);
    end loop;
    update gaia.kept_job filed
    set kept_from = (select coalesce(finished_at, created_at) from gaia.job_by_key(filed.subsystem, filed.key))
    where exists (
        select from gaia.job
        where subsystem = filed.subsystem and key = filed.key and filed.kept_from > coalesce(finished_at, created_at)
        for update skip locked);
end $$;

-- Results that the broker has refused are due for their last try. `revives` also selects those that have had it.
create or replace function fixture.skip_to_last_publish(revives boolean default false) returns void
language sql as $$
    update gaia.unpublished set tries = 13, due_at = now(), is_given_up = is_given_up and not revives where revives or due_at > now()
$$;

-- Rows are lost, as in a crash or a restore ---------------------------------------------------------------------------------------------

-- The ledger now looks as if it had been restored into another database.
create or replace function fixture.pretend_restore() returns void
language sql as $$ update gaia.timeline set database_oid = 1 $$;

-- As after a promotion, which empties unlogged tables. If `is_restart`, as after the restart of a server that hides its timeline.
create or replace function fixture.pretend_failover(was_synchronous boolean, is_restart boolean default false) returns void
language sql as $$
    update gaia.timeline set wal_timeline = 'old', is_synchronous = was_synchronous;
    update gaia.leader set renewed_at = now();
    delete from gaia.intact where not is_restart;
$$;

create or replace function fixture.lose_jobs(keys text[] default null) returns void
language sql as $$ delete from gaia.job where fixture.selects(keys, key) $$;

-- The leader then has nothing to publish for these jobs.
create or replace function fixture.lose_scheduled_rows(keys text[] default null) returns void
language sql as $$ delete from gaia.scheduled_job where fixture.selects(keys, key) $$;

create or replace function fixture.lose_backlog_rows(keys text[] default null) returns void
language sql as $$ delete from gaia.backlog where fixture.selects(keys, key) $$;

create or replace function fixture.lose_workers(names text[] default null) returns void
language sql as $$ delete from gaia.worker where fixture.selects(names, name) $$;

create or replace function fixture.lose_locks(names text[] default null) returns void
language sql as $$ delete from gaia.lock where fixture.selects(names, name) $$;

create or replace function fixture.lose_waiters() returns void language sql as $$ delete from gaia.waiter $$;
create or replace function fixture.lose_wakes() returns void language sql as $$ delete from gaia.wake $$;
create or replace function fixture.lose_dependencies() returns void language sql as $$ delete from gaia.dependency $$;
create or replace function fixture.lose_discard_list() returns void language sql as $$ delete from gaia.discarded_job $$;
create or replace function fixture.lose_schedules() returns void language sql as $$ delete from gaia.cron $$;
create or replace function fixture.lose_pauses() returns void language sql as $$ delete from gaia.pause $$;
create or replace function fixture.lose_roots() returns void language plpgsql as $$
begin
    delete from gaia.root;
    -- The database of release 0.1.0 has no such table.
    if to_regclass('gaia.resource') is not null then
        delete from gaia.resource;
    end if;
end $$;

-- Jobs are seeded. For many, select from generate_series --------------------------------------------------------------------------------

-- A job in any state, without a message, a scheduled row or a row in the backlog. `finished_at` applies only to a final state.
create or replace function fixture.add_job(
    key text, state text, subsystem text default 'test', type text default 'test.do.v1', payload text default '{}',
    payload_hash bytea default null, attempts_max int default 1, subject text default null, run text default null,
    group_name text default null, priority int default 0, debounce interval default null, worker bigint default null,
    output text default null, errors jsonb default '[]', created_at timestamptz default now(), not_before timestamptz default null,
    started_at timestamptz default null, claimed_at timestamptz default null, finished_at timestamptz default now()
) returns void
language plpgsql as $$
declare
    has_order constant boolean := priority <> 0 or group_name is not null or debounce is not null;
begin
    insert into gaia.job (
        subsystem, key, type, state, payload, payload_hash, attempts_max, subject, worker, epoch, output, errors, created_at, not_before,
        started_at, claimed_at, finished_at, is_plain)
    values (
        subsystem, key, type, state, payload, payload_hash, attempts_max, subject, worker, case when worker is not null then 1 end, output,
        errors, created_at, not_before, started_at, claimed_at,
        case when state not in ('scheduled', 'queued', 'running', 'retrying') then finished_at end,
        not has_order and run is null and not exists (select from gaia.noted_key where hash = gaia.key_hash(subsystem, key)));
    insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys)
    values (true, created_at, gaia.key_hash(subsystem, key), subsystem, type, array[key]);
    if has_order then
        insert into gaia.job_order (subsystem, key, priority, group_name, debounce, debounce_max)
        values (subsystem, key, priority, group_name, debounce, debounce);
    end if;
    if run is not null then
        insert into gaia.job_family (subsystem, key, created_at, run) values (subsystem, key, created_at, run);
    end if;
    if state in ('discarded', 'cancelled', 'indeterminate') then
        perform gaia.count_outcome(type, state);
    end if;
    perform gaia.screen_jobs(array[subsystem], array[key]);
end $$;

-- A row that is due now. Its job need not exist.
create or replace function fixture.add_scheduled_row(key text, reason text) returns void
language sql as $$ insert into gaia.scheduled_job (subsystem, key, due_at, reason) values ('test', key, now(), reason) $$;

-- A step that has succeeded. The counters of its job stay as they are.
create or replace function fixture.add_step(key text, name text, number int, output text, finished_at timestamptz default now())
returns void
language sql as $$
    select fixture.provide_rows('gaia.job_steps', array[key]);
    insert into gaia.step (subsystem, key, name, number, kind, state, token, output, started_at, finished_at)
    values ('test', key, name, number, 'step', 'succeeded', 1, output, now(), finished_at)
$$;

create or replace function fixture.add_log_line(key text, number bigint, message text) returns void
language sql as $$
    insert into gaia.job_log (subsystem, key, number, token, line, at, attempt, level, text)
    values ('test', key, number, 1, number, now(), 1, 'info', message)
$$;

-- Only the row. The job is neither locked nor attached, so only the leader is sure to answer this waiter.
create or replace function fixture.add_waiter(key text, reply_to text, correlation_id text, subsystem text default 'test') returns void
language sql as $$ insert into gaia.waiter (subsystem, key, reply_to, correlation_id) values (subsystem, key, reply_to, correlation_id) $$;

-- Only the request. Unlike `gaia.cancel`, it does not end the job.
create or replace function fixture.add_cancellation(
    key text, reason text, requested_at timestamptz default now(), ended_job boolean default false
) returns void
language sql as $$
    insert into gaia.cancellation (subsystem, key, reason, requested_at, ended_job) values ('test', key, reason, requested_at, ended_job)
$$;

-- Jobs are changed, without a worker ----------------------------------------------------------------------------------------------------

create or replace function fixture.start_jobs(new_worker bigint, new_epoch int) returns void
language sql as $$ update gaia.job set state = 'running', worker = new_worker, epoch = new_epoch, token = token + 1 $$;

create or replace function fixture.back_off_jobs(span interval, keys text[] default null) returns void
language sql as $$ update gaia.job set state = 'retrying', not_before = now() + span where fixture.selects(keys, key) $$;

-- Nothing is published, and the backlog is not told: call `gaia.settle` for that.
create or replace function fixture.end_jobs(new_state text, keys text[] default null) returns void
language sql as $$
    -- Unlike `selects`, a subquery is hashed, which matters for thousands of keys.
    update gaia.job set state = new_state, finished_at = now(), waits_for = null where keys is null or key in (select unnest(keys))
$$;

-- The same for jobs from `gaia.enqueue` that the leader has not staged. They still have a due time, and are not normalised.
create or replace function fixture.end_unstaged_jobs(new_state text, keys text[] default null) returns void
language sql as $$
    update gaia.job set state = new_state, finished_at = now(), waits_for = null, not_before = null, is_normalised = true
    where fixture.selects(keys, key)
$$;

-- As if the leader had normalised the payloads, and had found nothing to change.
create or replace function fixture.mark_normalised(keys text[] default null) returns void
language sql as $$ update gaia.job set is_normalised = true where fixture.selects(keys, key) $$;

-- The payload is not checked, but it is screened for erased people. A repeat of a normalised job must still have the earlier payload.
create or replace function fixture.set_payload(new_payload text, keys text[] default null) returns void
language sql as $$
    update gaia.job
    set payload = new_payload, payload_hash = coalesce(payload_hash, case when is_normalised then gaia.text_hash(payload) end)
    where fixture.selects(keys, key);
    select gaia.screen_jobs(array_agg(subsystem), array_agg(key)) from gaia.job where fixture.selects(keys, key);
$$;

-- Call it before `end_jobs`, because the ledger notes the cause when a job is discarded.
create or replace function fixture.set_errors(new_errors jsonb, keys text[] default null) returns void
language sql as $$ update gaia.job set errors = new_errors where fixture.selects(keys, key) $$;

create or replace function fixture.set_subject(new_subject text, keys text[] default null) returns void
language sql as $$ update gaia.job set subject = new_subject where fixture.selects(keys, key) $$;

create or replace function fixture.set_run(new_run text, keys text[] default null) returns void
language sql as $$
    select fixture.provide_rows('gaia.job_family', keys);
    update gaia.job_family set run = new_run where fixture.selects(keys, key);
$$;

create or replace function fixture.set_group(new_group text, keys text[] default null) returns void
language sql as $$
    select fixture.provide_rows('gaia.job_order', keys);
    update gaia.job_order set group_name = new_group where fixture.selects(keys, key);
$$;

create or replace function fixture.mark_cleanup(keys text[] default null) returns void
language sql as $$
    select fixture.provide_rows('gaia.job_family', keys);
    update gaia.job_family set is_cleanup = true where fixture.selects(keys, key);
$$;

-- As if the jobs had crashed their workers. `runs_alone` is what the leader decides after several crashes.
create or replace function fixture.set_crashes(new_crashes int, keys text[] default null, runs_alone boolean default false) returns void
language sql as $$ update gaia.job set crashes = new_crashes, alone = alone or runs_alone where fixture.selects(keys, key) $$;

-- Sets how many steps the jobs have recorded, and the size of their outputs. Null leaves a counter as it is.
create or replace function fixture.set_step_usage(new_steps int default null, new_bytes bigint default null, keys text[] default null)
returns void
language sql as $$
    select fixture.provide_rows('gaia.job_steps', keys);
    update gaia.job_steps set steps = coalesce(new_steps, steps), step_bytes = coalesce(new_bytes, step_bytes)
    where fixture.selects(keys, key);
$$;

-- As if the leader's search for cycles had run out of time at this group.
create or replace function fixture.pause_cycle_search(the_group text) returns void
language sql as $$ select gaia.lock_backlog('test'); update gaia.backlog_clock set checked_group = the_group $$;

-- As if the steps of these jobs had been recorded before a step could declare an undo.
create or replace function fixture.doubt_undos(keys text[]) returns void
language sql as $$ update gaia.job_steps set undos_doubted = true where key = any (keys) $$;

-- Every recorded step becomes a call of the job `callee`.
create or replace function fixture.turn_steps_into_calls(callee text, new_output text, new_state text default null) returns void
language sql as $$
    update gaia.step
    set kind = 'call', child_subsystem = 'test', child_key = callee, output = new_output, state = coalesce(new_state, state);
    select fixture.provide_rows('gaia.job_family', array[callee]);
    update gaia.job_family set is_called = true where key = callee;
$$;

create or replace function fixture.set_backlog_state(new_state text, keys text[] default null) returns void
language sql as $$ update gaia.backlog set state = new_state where fixture.selects(keys, key) $$;

-- The fleet around the jobs is changed --------------------------------------------------------------------------------------------------

-- A worker that has no process. Returns its id.
create or replace function fixture.add_worker(name text, subsystems text[], lease interval default '1 hour', mode text default 'push')
returns bigint
language sql as $$
    insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until, mode)
    values (name, '', 1, '', subsystems, 1, now() + lease, mode)
    returning id
$$;

-- One worker, or all, are fenced, but their jobs are not rescued.
create or replace function fixture.raise_epoch(steps int, worker_id bigint default null) returns void
language sql as $$ update gaia.worker set epoch = epoch + steps where worker_id is null or id = worker_id $$;

create or replace function fixture.mark_gone(names text[] default null) returns void
language sql as $$ update gaia.worker set state = 'gone' where fixture.selects(names, name) $$;

create or replace function fixture.report_load(new_load jsonb, new_busy int default null) returns void
language sql as $$ update gaia.worker set load = new_load, busy = coalesce(new_busy, busy) $$;

create or replace function fixture.report_release(new_release text) returns void
language sql as $$ update gaia.worker set release = new_release $$;

create or replace function fixture.add_past_release(name text, ago interval) returns void
language sql as $$ insert into gaia.release (subsystem, name, at) values ('test', name, now() - ago) $$;

-- Whatever the workers support, and without moving any job.
create or replace function fixture.force_mode(new_mode text, names text[] default null) returns void
language sql as $$ update gaia.subsystem set mode = new_mode where fixture.selects(names, name) $$;

-- As if the leader had just found out which messages the queue still has.
create or replace function fixture.mark_queue_checked(subsystem text) returns void
language sql as $$ insert into gaia.queue (subsystem, checked_until) values (subsystem, now()) $$;

-- Workers are not notified.
create or replace function fixture.add_pauses(scopes text[], reason text default '') returns void
language sql as $$ insert into gaia.pause (scope, reason) select unnest(scopes), reason $$;

create or replace function fixture.add_weight(subject text, weight float8) returns void
language sql as $$ insert into gaia.subject_weight (subsystem, subject, weight) values ('test', subject, weight) $$;

create or replace function fixture.add_schedule(
    name text, expression text, next_at timestamptz, type text default 'test.do.v1', subject text default null
) returns void
language sql as $$
    insert into gaia.cron (name, expression, zone, type, payload, subject, next_at)
    values (name, expression, 'UTC', type, '{}', subject, next_at)
$$;

create or replace function fixture.set_overlap(new_overlap text) returns void
language sql as $$ update gaia.cron set overlap = new_overlap $$;

create or replace function fixture.set_schedule_subject(new_subject text) returns void
language sql as $$ update gaia.cron set subject = new_subject $$;

-- The first part of an erasure: the person is on the list, but the jobs are not erased yet.
create or replace function fixture.list_as_erased(person text) returns void
language sql as $$ insert into gaia.erased_person (hash) values (gaia.text_hash(person)) $$;

create or replace function fixture.add_lock(name text, token bigint) returns void
language sql as $$ insert into gaia.lock (name, token, holder, expires_at) values (name, token, 'a test', now() + interval '1 hour') $$;

create or replace function fixture.add_root(name text, location text) returns void
language sql as $$
    insert into gaia.root (name, identity, location, unsupported, is_default, is_writable) values (name, 'a', location, '{}', false, true)
$$;

-- Stores a sign-in with any content, as another release would.
create or replace function fixture.add_sign_in(name text, content bytea) returns void
language sql as $$
    insert into gaia.browser_sign_in (name, origins, expires_at, content) values (name, '{}', now() + interval '1 day', content)
$$;

create or replace function fixture.set_claim_limit(new_limit_ms bigint) returns void
language sql as $$ update gaia.pull_subsystem set claim_limit_ms = new_limit_ms $$;

-- The gateway routes `/SERVICE` to the service. Its instances have no process.
create or replace function fixture.add_service(service text, instances text[] default '{}') returns void
language sql as $$
    insert into gaia.instance (service, name, address, port, ttl) select service, unnest(instances), '10.0.0.1', 80, '1 hour';
    insert into gaia.route (prefix, service) values ('/' || service, service);
$$;

-- A leader that has no process, in the first term.
create or replace function fixture.add_leader() returns void
language sql as $$ insert into gaia.leader (term, name) values (1, 'test') $$;

-- Lets bulk actions count their jobs at once. They would wait until the queues have been read, but a test of the ledger has no broker.
create or replace function fixture.pretend_queues_read() returns void
language sql as $$ update gaia.bulk_action set unread = '{}' $$;

-- Gives the grants of a role the ids that a dump from another server has.
create or replace function fixture.move_grants(the_role text) returns void
language plpgsql as $$
begin
    update gaia.role_grant set role_id = 1, server_id = 1 where role = the_role;
end $$;

-- Makes the lines under Activity, and their requests, like those that release 0.1.0 has stored.
create or replace function fixture.forget_whom_lines_are_about() returns void
language plpgsql as $$
begin
    update gaia.operator_action set people = null;
    update gaia.request set target = null, people = null;
end $$;
