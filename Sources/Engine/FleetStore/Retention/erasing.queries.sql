-- Erases a person from the ledger. The rules are in erasing.functions.sql.

-- name: eraseBegin :count
insert into gaia.erased_person (hash) values (gaia.text_hash(@person)) on conflict do nothing;

-- name: eraseLift :count
delete from gaia.erased_person where hash = gaia.text_hash(@person);

-- name: eraseWriters :many
-- Lists the open transactions that may be storing personal data, so that an erasure can wait for them. They hold gaia.erased_among's lock.
select distinct virtualtransaction from pg_locks
where locktype = 'advisory' and classid = 1195460933 and objsubid = 2
  and database = (select oid from pg_database where datname = current_database());

-- name: eraseSubsystems :many
-- Lists the subsystems whose backlog tables may contain a person's id as a subject.
-- A limit can be set for a subsystem that does not exist.
select name from gaia.subsystem
union select subsystem from gaia.backlog_clock
union select subsystem from gaia.subject_weight
union select split_part(name, '.', 2) from (select name from gaia.limit_rule union all select name from gaia.limit_closed) limits
    where starts_with(name, 'subject.')
order by 1;

-- name: bitmapScans :count
-- Allows bitmap scans for the rest of this transaction. The index job_people cannot be read in any other way.
select set_config('enable_bitmapscan', 'on', true);

-- name: eraseJobsLeft :one
select count(*) from gaia.job
where subject in (@person::text, 'user:' || @person)
   or people && array[hashtextextended(@person, 0), hashtextextended('user:' || @person, 0)];

-- name: eraseSchedules :one
-- Removes the schedules of erased people, and their entries in the schedules that they share with others.
with screened as materialized (
    select name, type, subject, payload, gaia.without_erased(type, subject, payload) as rest
    from gaia.cron
    where subject is not null or type in (select type from gaia.person_field)
), removed as (
    delete from gaia.cron using screened
    where cron.name = screened.name and rest is null
      and (cron.type, cron.subject, cron.payload) is not distinct from (screened.type, screened.subject, screened.payload)
), changed as (
    update gaia.cron set payload = rest from screened
    where cron.name = screened.name and rest <> screened.payload and cron.payload = screened.payload
)
select count(*) from screened where rest is distinct from payload;

-- name: eraseFilters :count
-- Clears each bulk action's filter that names a person, as a subject, in a run's name or in a text to search for. An action that has
-- counted its jobs can go on without a filter. An action's patch can name the person too. Then we clear it and end the action, so the id
-- gets into no more payloads.
update gaia.bulk_action
set filter = null, search_cursor = '', (state, patch) = (
    select case
            when state = 'counting' or is_named and state = 'ready' then 'abandoned'
            when is_named and state in ('running', 'failed') then 'stopped'
            else state end,
        case when not is_named then patch end
    from gaia.patch_names(patch, @person) is_named)
where strpos(filter ->> 'subject', @person) > 0 or strpos(filter ->> 'run', @person) > 0 or gaia.patch_names(patch, @person)
   or strpos(lower(concat(filter ->> 'error', ' ', filter ->> 'payload')), lower(@person)) > 0;

-- name: eraseScreen :many
-- null: @subjects[], rest
-- Checks each given job for erased people. If the job names any, `rest` is its payload without them, or null if the job is only for them.
with screened as materialized (
    select position, payload, gaia.without_erased(type, subject, payload) as rest
    from unnest(@types::text[], @subjects::text[], @payloads::text[]) with ordinality as given (type, subject, payload, position)
)
select rest is distinct from payload as names_erased, nullif(rest, payload) as rest from screened order by position;

-- name: eraseRecords :one
-- Removes a person from what the fleet records about requests. Their targets, answers and reasons are free text, such as the name of a
-- limit or a run, so we look for the id in them. Returns how many rows had it.
with actions as (
    -- `actor` is the person's id if they have signed in to the pages.
    update gaia.operator_action
    set target = gaia.without_id(target, @person::text), outcome = gaia.without_id(outcome, @person),
        actor = case when actor = @person then '(erased)' else actor end
    where (target, outcome) is distinct from (gaia.without_id(target, @person), gaia.without_id(outcome, @person)) or actor = @person
    returning 1
), requests as (
    -- The row stays, because a repeat of its request must still change nothing.
    update gaia.request set answer = gaia.json_without_id(answer, @person)
    where case when strpos(replace(answer, '\/', '/'), substring(to_json(@person)::text from '^"(.*)"$')) > 0
        then answer <> gaia.json_without_id(answer, @person) end
    returning 1
), bulk_actions as (
    update gaia.bulk_action
    set reason = gaia.without_id(reason, @person), actor = case when actor = @person then '(erased)' else actor end
    where reason <> gaia.without_id(reason, @person) or actor = @person
    returning 1
), cancellations as (
    update gaia.cancellation set reason = gaia.without_id(reason, @person) where reason <> gaia.without_id(reason, @person) returning 1
), runs as (
    -- The leader needs a run's name to cancel the jobs that it still has. Later jobs are found by the hash.
    update gaia.run_cancellation request
    set reason = gaia.without_id(reason, @person),
        run = case when run = gaia.without_id(run, @person) or exists (select from gaia.job where job.run = request.run) then run end
    where reason <> gaia.without_id(reason, @person)
        or run <> gaia.without_id(run, @person) and not exists (select from gaia.job where job.run = request.run)
    returning 1
), dead_letters as (
    update gaia.dead_letter set subject = null, run = case when run = gaia.without_id(run, @person) then run end
    where subject <> gaia.without_id(subject, @person) or run <> gaia.without_id(run, @person)
), pauses as (
    update gaia.pause set reason = gaia.without_id(reason, @person) where reason <> gaia.without_id(reason, @person) returning 1
), closed as (
    update gaia.limit_closed set reason = gaia.without_id(reason, @person) where reason <> gaia.without_id(reason, @person) returning 1
)
select count(*) from (
    table actions union all table requests union all table bulk_actions union all table cancellations union all table runs
    union all table pauses union all table closed) changed;

-- name: eraseJobs :one
select gaia.erase_jobs(@person, @jobs_max);

-- name: eraseFromBacklog :one
select gaia.erase_from_backlog(@subsystem, @person, @jobs_max);
