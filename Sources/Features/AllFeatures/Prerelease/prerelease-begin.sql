-- The first part of the conversion: it does what still needs the old functions, and then drops them.

-- The old programs would misread the new tables. Most of them hold a lock; behind a pooler they only have a lease.
do $$
begin
    if exists (select from gaia.advisory_lock where class in (x'47414941'::bigint, x'47414942'::bigint))
        or exists (select from gaia.worker where mode = 'push' and state <> 'gone' and not has_lock and lease_until > now())
        or exists (select from gaia.leader where is_leased and renewed_at > now() - interval '30 seconds') then
        raise exception 'a development build still runs on this database' using errcode = 'GA100',
            hint = 'stop all its workers, dispatchers and web servers, and run gaia migrate again';
    end if;
end $$;

-- A cancelled job used to undo its work in ordinary steps, such as 'refund'. It now runs 'undo:charge', which has another idempotency key.
-- If it has begun the old way, it could refund twice. So an operator must say what is left to undo.
do $$
declare
    undoing gaia.job;
begin
    for undoing in
        select * from gaia.job
        where is_undoing and state <> 'cancelled' and not erased and not gaia.is_given_up(job)
          and (finished_at is not null or not exists (
              select from gaia.steps_of(job.subsystem, job.key) step where step.state = 'cancelled' and step.awaited_by = job.token))
    loop
        delete from gaia.discarded_job where subsystem = undoing.subsystem and key = undoing.key;
        perform gaia.end_job(undoing.subsystem, undoing.key, 'indeterminate', gaia.new_error('unsafe', 'undo.missed',
            'the job had begun to undo its steps before the migration; resolve the undos that its steps show as done, and retry it'));
    end loop;
end $$;

-- An error now names the step whose recorded failure it is.
update gaia.job set errors = jsonb_set(errors, '{-1,step}', to_jsonb(step.name))
from gaia.step
where job.state = 'discarded' and (step.subsystem, step.key) = (job.subsystem, job.key) and step.steps_before is not null
  and gaia.is_thrown_again(job, step);

drop trigger job_people on gaia.job;
drop aggregate gaia.sum_buckets(bigint[]);
alter table gaia.worker alter id drop default;

do $$
declare
    removal text;
    detail text;
begin
    for removal in
        select regexp_replace(signature, '^(\w+) ([^(]*).*', 'drop \1 if exists \2')
        from (select distinct on (name) * from gaia.migration order by name, id desc) latest,
            unnest(signatures) with ordinality as defined (signature, place)
        order by (select min(id) from gaia.migration where name = latest.name) desc, place desc
    loop
        execute removal;
    end loop;
    update gaia.migration set signatures = '{}';
exception when dependent_objects_still_exist then
    get stacked diagnostics detail = pg_exception_detail;
    raise exception 'the migration must replace an object that one of yours uses: %', detail using errcode = 'GA100',
        hint = 'drop yours, run gaia migrate again, and then create it again';
end $$;
