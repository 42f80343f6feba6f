-- Whether a job that arrives under the key of a stored job is a repeat or a conflict.

-- Returns the headers that tell two jobs apart. Trace and request ids do not, and neither do those that the type's schema lists in
-- x-gaia-free-headers. `JobHeaders.identifying` in Swift and repeats.py in Python have the same list.
create or replace function gaia.identifying_headers(the_type text, headers jsonb) returns jsonb
language plpgsql stable as $$
declare
    free pg_catalog.jsonb;
begin
    if coalesce(headers, '{}') = '{}' then
        return '{}';
    end if;
    free := (select gaia.readable_json(schema) -> 'x-gaia-free-headers' from gaia.job_type where name = the_type);
    return (
        select coalesce(jsonb_object_agg(name, value), '{}') from jsonb_each(headers) as header (name, value)
        where (free ? name) is not true and regexp_replace(lower(name collate "C"), '^x[-_.]|[-_.]', '', 'g') <> all (array[
            'traceparent', 'tracestate', 'baggage', 'traceid', 'spanid', 'requestid', 'correlationid',
            'b3', 'b3traceid', 'b3spanid', 'b3parentspanid', 'b3sampled', 'b3flags', 'sentrytrace', 'ubertraceid', 'amzntraceid',
            'cloudtracecontext', 'datadogtraceid', 'datadogparentid', 'datadogsamplingpriority', 'datadogtags']));
end $$;

-- What is left of a job's headers when retention removes its details: the identifying ones, each with a hash as its value.
create or replace function gaia.hashed_headers(the_type text, headers jsonb) returns jsonb
language plpgsql stable as $$
begin
    if headers is null then
        return '{}';
    end if;
    return (
        select coalesce(jsonb_object_agg(name, left(encode(gaia.text_hash(value), 'hex'), 32)), '{}')
        from jsonb_each_text(gaia.identifying_headers(the_type, headers)) as header (name, value));
end $$;

-- Whether a job that arrives with this subject and these headers is for the same party as the stored job with its key.
-- With `is_inherited`, it is a child that names no subject, and `the_subject` is that of its parent.
create or replace function gaia.is_for_same_party(job gaia.job, the_subject text, the_headers jsonb, is_inherited boolean)
returns boolean
language plpgsql stable as $$
begin
    -- The subjects are not compared if an erasure has removed the stored one, or if neither the arriving child nor its parent has one.
    if coalesce(job.subject, '') <> coalesce(the_subject, '') and not (job.erased and job.subject is null)
        and not (is_inherited and the_subject is null)
    then
        -- Parents with different subjects can share a child. So the subjects can differ if neither sender has named one.
        if the_subject is not null and not is_inherited or job.subject is not null and not gaia.has_inherited_subject(job) then
            return false;
        end if;
    end if;
    -- An erasure leaves nothing of the headers, and neither does the retention of release 0.1.0.
    if job.headers is null and (job.erased or job.details_removed) then
        return true;
    end if;
    return gaia.identifying_headers(job.type, job.headers) = case
        when job.details_removed then gaia.hashed_headers(job.type, the_headers) else gaia.identifying_headers(job.type, the_headers) end;
end $$;

-- Whether a job that arrives under the key of a stored job agrees with it in all but the payload. If the payloads are the same too, it is
-- a repeat, and otherwise a conflict. Every entrance asks this. Most jobs need only the first comparisons, which PostgreSQL inlines.
create or replace function gaia.has_same_envelope(
    job gaia.job, the_type text, the_subject text, the_headers jsonb, is_inherited boolean default false) returns boolean
language sql stable as $$
    select job.type = the_type and case
        when job.subject is not distinct from the_subject and job.headers is not distinct from the_headers and not job.details_removed
        then true else gaia.is_for_same_party(job, the_subject, the_headers, is_inherited) end
$$;

-- Names the first thing in which a conflicting job differs from the stored one, such as `header 'tenant'`. It never has a value.
create or replace function gaia.job_difference(
    job gaia.job, the_type text, the_subject text, the_headers jsonb, is_inherited boolean default false) returns text
language plpgsql stable as $$
declare
    stored constant pg_catalog.jsonb := gaia.identifying_headers(job.type, job.headers);
    given constant pg_catalog.jsonb := case
        when job.details_removed then gaia.hashed_headers(job.type, the_headers) else gaia.identifying_headers(job.type, the_headers) end;
begin
    if job.type <> the_type then
        return 'type';
    elsif gaia.has_same_envelope(job, the_type, the_subject, the_headers, is_inherited) then
        return 'payload';
    end if;
    job.headers := null;
    if not gaia.is_for_same_party(job, the_subject, null, is_inherited) then
        return 'subject';
    end if;
    return (
        select format('header %L', min(name)) from jsonb_object_keys(stored || given) name
        where stored -> name is distinct from given -> name);
end $$;

-- Whether a job that still has its details was sent with exactly this text as its payload.
create or replace function gaia.has_payload(job gaia.job, given text) returns boolean
language sql stable as $$
    select case when job.payload_hash is null then job.payload = given else job.payload_hash = gaia.text_hash(given) end
$$;
