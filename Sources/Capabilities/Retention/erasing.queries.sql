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
-- Allows bitmap scans for the rest of this transaction. The index job_people_named cannot be read in any other way.
select set_config('enable_bitmapscan', 'on', true);

-- name: eraseJobsLeft :one
select count(*) from gaia.jobs_of_person(@person);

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
-- Removes a person from what operators have asked to do with many jobs.
select gaia.erase_from_actions(@person)::text;

-- name: eraseRecords :one
-- Removes a person's id from the records that are about them, and returns how many there were. It must run before their jobs and
-- schedules are erased, because it asks the ledger again: a job can have arrived after the request to cancel it.
with person as (
    select array[@person::text, 'user:' || @person] as subjects,
        array[hashtextextended(@person, 0), hashtextextended('user:' || @person, 0)] as hashes
), lines as materialized (
    select id, at, target
    from gaia.operator_action, person, lateral (
        select case when strpos(target, @person) > 0 then gaia.people_of_target(verb, target, target_kind) else '{}' end
    ) known (derived)
    where (people || derived) && hashes
), actions as (
    update gaia.operator_action action
    set target = gaia.without_id(action.target, @person),
        outcome = replace(outcome, action.target, gaia.without_id(action.target, @person)),
        people = case when people is not null then array(select unnest(people) except select unnest(hashes) from person) end
    from lines where action.id = lines.id
    returning 1
), requests as (
    -- The row stays, because a repeat of its request must still change nothing.
    update gaia.request
    set answer = gaia.json_without_id(answer, @person), target = gaia.without_id(target, @person),
        people = array(select unnest(people) except select unnest(hashes))
    from person
    where people && hashes or target in (select target from lines)
        -- Release 0.1.0 did not store whom a request is about. We find its line under Activity by the time, because one transaction
        -- wrote both. The line of a request that sets a weight does not name the subject, so we look for that in the answer.
        or people is null and (begun_at in (select at from lines) or strpos(answer, '"subject":' || to_json(@person)::text) > 0)
    returning 1
), runs as (
    -- Erasing the last job of a run does this too, but retention can have deleted the jobs.
    update gaia.run_cancellation request set run = null, reason = '(erased)'
    where run in (select target from lines) and not exists (select from gaia.job_family family where family.run = request.run)
), dead_letters as (
    update gaia.dead_letter set subject = null, run = null from person where subject = any (subjects) returning 1
)
select count(*) + gaia.erase_action_reasons(@person) as count
from (table actions union all table requests union all table dead_letters) changed;

-- name: eraseJobs :one
select gaia.erase_jobs(@person, @jobs_max);

-- name: eraseFromBacklog :one
select gaia.erase_from_backlog(@subsystem, @person, @jobs_max);
