-- What steps answer when the door asks about a job: see door.functions.sql.

create or replace function gaia.job_steps_of(the_subsystem text, the_key text) returns setof gaia.job_steps
language sql stable as $$
    select the_subsystem, the_key, coalesce(steps, 0), coalesce(steps_started, 0), coalesce(step_bytes, 0), coalesce(steps_begun, 0),
        waited_token, resumed_token, deferred_token, steps_doubted is true, undos_doubted is true, ending, ends_as, ending_error,
        ending_since
    from (select) job left join (select * from gaia.job_steps where key = the_key and subsystem = the_subsystem offset 0) stored on true
$$;

-- What code outside this folder can know of a job's steps. There is always one row.
-- - has_steps: it has recorded a step. may_have_steps: it has, or a failover may have lost some, or it winds down.
-- - bytes: about how large its steps are in a claim. The 100 bytes are for the name, the kind and the state of a step.
-- - ends_as: the state in which it will end, if that is decided. undo_reason: why it winds down, or null if it does not.
create or replace function gaia.step_summary(the_subsystem text, the_key text)
returns table (
    has_steps boolean, may_have_steps boolean, has_started_step boolean, bytes bigint, waited_token bigint, ends_as text, undo_reason text)
language sql stable as $$
    select steps > 0, steps > 0 or steps_doubted or ending is not null, steps_started > 0, step_bytes + 100 * steps, waited_token,
        case ends_as when 'dropped' then 'discarded' else ends_as end,
        case when ending > 'stopping' then coalesce(ending_error ->> 'message', 'cancelled') end
    from gaia.job_steps_of(the_subsystem, the_key)
$$;

-- Whether a job has stopped because its replay has skipped a recorded step or cannot decode its result, as after a deploy. It has done
-- nothing unsafe, so any retry or cancellation can take it, although it is indeterminate.
create or replace function gaia.has_skipped_step(job gaia.job) returns boolean
language sql stable as $$
    select job.state = 'indeterminate' and ((gaia.last_error(job.errors)).code in ('step.skipped', 'step.undecodable')) is true
        and (select ending is null and steps > 0 and steps_started = 0 from gaia.job_steps_of(job.subsystem, job.key))
$$;
