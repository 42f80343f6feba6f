-- Makes requests that change something safe to repeat, and refuses those that arrive too late. `FleetStore.once` calls these functions.

-- Hashes the name of a request's sender (the principal). The name can be a person's id, so gaia.request stores only the hash.
create or replace function gaia.request_sender(principal text) returns text
language sql immutable as $$
    select case when starts_with(principal, 'user:') then 'user:' else '' end || encode(gaia.text_hash(principal), 'hex')
$$;

-- Hashes the id of a request. Its sender chooses it, so it can contain a person's id too.
create or replace function gaia.request_id(id text) returns text
language sql immutable as $$ select encode(gaia.text_hash(id), 'hex') $$;

-- Looks up a request by sender and id, to detect a repeat. If another transaction is handling the same request, we wait for it first.
create or replace function gaia.find_request(principal text, the_id text) returns setof gaia.request
language plpgsql as $$
begin
    perform pg_advisory_xact_lock(1195460936, hashtext(principal || the_id));
    return query select * from gaia.request where sender = gaia.request_sender(principal) and id = the_id;
end $$;

-- Records that a request has begun, and returns null. If it is late or already in progress, we store nothing and return an error code.
create or replace function gaia.begin_request(
    principal text, the_id text, the_content bytea, claimed timestamptz, the_scope bytea, the_parent bytea, the_effect bytea,
    job_subsystem text, job_key text) returns text
language plpgsql as $$
declare
    the_sender constant text := gaia.request_sender(principal);
    sent timestamptz;
begin
    if coalesce(the_parent, the_scope) is not null then
        perform pg_advisory_xact_lock(1195460937, hashtext(coalesce(the_parent, the_scope)::text));
    end if;
    -- The sender's clock may be ahead, so we cap `sent` at the present. Otherwise we would refuse others' later requests as older.
    -- If the request was interrupted and now begins again, it keeps the time that we stored the first time.
    sent := least(
        claimed, date_trunc('milliseconds', clock_timestamp()),
        (select sent_at from gaia.request where sender = the_sender and id = the_id));
    -- The request is late if its job has been retried since, or if a later request has changed the same thing in another way. After a day
    -- we cannot tell, because retention has deleted the other requests.
    if sent < now() - interval '1 day'
        or exists (
            select from gaia.job where subsystem = job_subsystem and key = job_key and date_trunc('milliseconds', retried_at) > sent)
        or exists (
            select from (
                select * from gaia.request where scope in (the_scope, the_parent) and claimed_at > sent
                union all
                select * from gaia.request where parent = the_scope and claimed_at > sent
            ) other
            -- If a sender's clock is ahead, the capped `sent_at` cannot order its own requests. So we compare them by `claimed_at`.
            where effect <> the_effect and (sent_at > sent and (binds_others or sender = the_sender)
                or sender = the_sender and claimed_at > claimed and (claimed > sent or claimed_at <= now()))) then
        return 'late_request';
    end if;
    -- A change that takes several transactions holds no lock. If it has no answer after 10 s, we assume it died, and let a repeat begin.
    insert into gaia.request as earlier (sender, id, content, effect, scope, parent, claimed_at, sent_at)
    values (the_sender, the_id, the_content, the_effect, the_scope, the_parent, coalesce(claimed, sent), sent)
    on conflict (sender, id) do update set begun_at = now(), is_released = false
    where earlier.answer is null and (earlier.is_released or earlier.begun_at < now() - interval '10 s');
    return case when not found then 'request_in_progress' end;
end $$;

-- The engine's part of gaia.people_of_target. A job, a dead letter and a subject's limit are about their subject. A job is also about the
-- people in its payload.
create or replace function gaia.people_of_plain_target(verb text, target text, kind text) returns bigint[]
language plpgsql stable as $$
begin
    if verb like '% limit' then
        return array_remove(array[hashtextextended(substring(target from '^subject[.][^.]+[.](.+)$'), 0)], null);
    elsif kind = 'other' and strpos(target, '/') > 0 then
        return coalesce(
            (select array_remove(people || hashtextextended(subject, 0), null)
            from gaia.job_named(target) job
            left join lateral (
                select people from gaia.job_people where key = job.key and subsystem = job.subsystem offset 0) named on true),
            (select array_remove(array[hashtextextended(subject, 0)], null) from gaia.dead_letter
            where subsystem = split_part(target, '/', 1) and key = substr(target, strpos(target, '/') + 1)));
    end if;
    return '{}';
end $$;
