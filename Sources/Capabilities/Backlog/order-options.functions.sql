-- What the options for priority, group and debounce must be like when a job is enqueued.

-- Raises an error unless these options are valid. `Job.setOrder` in Swift has the same rules. Returns the job's options as we store them.
create or replace function gaia.checked_order(options jsonb) returns jsonb
language plpgsql immutable as $$
declare
    day_ms constant integer := 86400000;
    priority constant numeric := options ->> 'priority';
    group_name constant pg_catalog.text := options ->> 'group';
    group_failure constant pg_catalog.text := options ->> 'group_failure';
    debounce constant numeric := options ->> 'debounce_ms';
    debounce_max constant numeric := options ->> 'debounce_max_ms';
    flaw constant pg_catalog.text := case
        when group_failure not in ('block', 'skip') then 'the rule for a failure in a group must be ''block'' or ''skip'''
        when debounce is null and debounce_max is not null then 'a longest delay needs a debounce; give the quiet time too'
        when group_name is null and debounce is not null then 'a debounce needs a group; name one'
        when group_name is null and group_failure is not null then 'a rule for a failure in a group needs a group; name one'
        when priority not between -100 and 100 then 'the priority must be a whole number from -100 to 100'
        when octet_length(group_name) not between 1 and 200 or group_name ~ '[\x01-\x1f\x7f]'
            then 'the name of a group must be 1 to 200 bytes of printable text; hash a longer one'
        when debounce not between 1 and day_ms then 'the quiet time of a debounce must be from 1 ms to a day'
        when debounce_max not between debounce and day_ms
            then 'the longest delay of a debounce must be at least its quiet time, and at most a day' end;
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    end if;
    return jsonb_strip_nulls(options || jsonb_build_object(
        'priority', nullif(priority, 0)::integer, 'group_failure', nullif(group_failure, 'block'),
        'debounce_max_ms', case when debounce is not null then coalesce(debounce_max, least(debounce * 10, day_ms)) end));
end $$;

-- Whether a subsystem can order a job with these options. A priority or a group needs the mode 'fair'.
create or replace function gaia.can_order(the_subsystem text, options jsonb) returns boolean
language sql stable as $$ select not options ?| '{priority,group}' or gaia.is_fair(the_subsystem) $$;

-- Gives a job that was just enqueued its place in its group. Raises an error if its subsystem cannot order it.
create or replace function gaia.order_enqueued(job gaia.new_job) returns void
language plpgsql as $$
begin
    -- If the type is unknown, we let gaia.check_known_type report that instead.
    if not gaia.can_order(job.subsystem, job.options) and gaia.takes(job.type) then
        raise exception 'a job with a % needs the mode fair; to switch: %',
            case when job.options ? 'group' then 'group' else 'priority' end,
            gaia.shell_command('gaia subsystem set %s --mode fair', job.subsystem) using errcode = 'invalid_parameter_value';
    end if;
    if job.options ? 'group' then
        perform gaia.reserve_places(array[job.subsystem], array[job.key]);
    end if;
end $$;
