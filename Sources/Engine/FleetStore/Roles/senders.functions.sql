-- The grants of whoever sent a job, for names that turn up only while it runs.
--
-- For example, the token `shop` sends a job that reads data:in/latest, which is a symbolic link to data:payroll/may.csv. Only the worker
-- can see that. So it asks whether `shop` also has the grant read-file:data:payroll/may.csv.
--
-- A path in the payload can turn up late too, because a job can be sent before the fleet knows the marks of its type.
--
-- A job's *sender* is gaia.job.sender, or else its producer. These senders need grants, and all others are trusted:
--
--   gaia http PRINCIPAL       a token that lacked a grant for files, credentials or commands, or to read the job: see `Caller.producer`
--   gaia http user [GRANTS]   a user, with those grants of their JWT
--   sql ROLE                  an application's database role

-- Returns the grants of a sender over HTTP, also if its token has expired or was removed. Null if we do not know them.
create or replace function gaia.http_grants(sender text) returns text[]
language plpgsql stable as $$
begin
    if starts_with(sender, 'gaia http user') then
        return string_to_array(substring(sender from '^gaia http user [[](.*)[]]$'), ' ');
    end if;
    return coalesce(
        (select grants from gaia.token where principal = substr(sender, length('gaia http ') + 1)),
        (select grants from gaia.removed_token where principal = substr(sender, length('gaia http ') + 1)));
end $$;

-- Returns the grants that a sender has now. Null if we cannot know them, as for a token that was removed.
create or replace function gaia.sender_grants(sender text) returns text[]
language plpgsql stable as $$
declare
    the_role pg_catalog.oid;
begin
    if starts_with(sender, 'gaia http ') then
        return coalesce(
            (select grants from gaia.token where 'gaia http ' || principal = sender and coalesce(expires_at > now(), true)),
            -- An expired or removed token that had all files keeps that grant here. It could have named any link's target itself.
            case when gaia.http_grants(sender) && '{write-file:*,*}' then array['write-file:*'] end);
    -- A schedule gives its jobs its own sender. This job has lost it, because a message has stored the job again after a restore.
    elsif starts_with(sender, 'cron ') then
        return null;
    elsif not starts_with(sender, 'sql ') then
        return '{*}';
    end if;
    the_role := (select oid from pg_roles where 'sql ' || rolname = sender);
    return case when the_role is null then null when not gaia.needs_grants(pg_get_userbyid(the_role)) then '{*}'
        else array(select unnest(grants) from gaia.role_grants where pg_has_role(the_role, to_regrole(quote_ident(role)), 'usage')) end;
end $$;

-- Until when a stored job can come from `gaia web` of release 0.1.0. Null if that release never had this database.
-- It left its jobs in the broker's queues, and workers store those after the migration. We allow a day for that.
create or replace function gaia.first_upgrade() returns timestamptz
language sql stable as $$
    select min(applied_at) filter (where version > 1) + interval '1 day' from gaia.migration where name = 'engine' having min(version) = 1
$$;

-- Whether the sender of a new job may learn if the stored job with its key is the same. Otherwise a token could find out the payloads of
-- others by repeating guesses, so its job is a conflict in any case. gaia.can_compare has the rule for database roles.
create or replace function gaia.token_can_compare(job gaia.job, the_sender text) returns boolean
language plpgsql stable strict as $$
begin
    if not starts_with(the_sender, 'gaia http ') or coalesce(job.sender, job.producer) = the_sender
        -- Each user has keys of their own, but their next JWT can have other grants.
        or starts_with(the_sender, 'gaia http user') and starts_with(coalesce(job.sender, job.producer), 'gaia http user')
        -- Nothing is left to guess of a job that was erased completely.
        or job.erased and job.producer is null and job.payload in ('{}', '') and job.subject is null
    then
        return true;
    end if;
    return exists (
        select from unnest(gaia.sender_grants(the_sender)) held
        where gaia.grant_covers(held, 'read', job.type) or gaia.grant_covers(held, 'work', job.type)
            -- Release 0.1.0 did not name a sender that had all files. So such a job can be this sender's own.
            or held = 'write-file:*' and coalesce(job.sender, job.producer) = 'gaia http' and job.created_at < gaia.first_upgrade());
end $$;

-- Returns why the sender of a job cannot use KIND:NAME, or null if it can.
create or replace function gaia.sender_refusal(the_subsystem text, the_key text, kind text, name text) returns text
language plpgsql stable as $$
declare
    -- Erasing a job removes its producer while its handler may still run.
    the_sender constant pg_catalog.text := (
        select coalesce(sender, producer, case when not erased then '' end) from gaia.job_by_key(the_subsystem, the_key));
    grants constant pg_catalog.text[] := case when the_sender is not null then gaia.sender_grants(the_sender) end;
begin
    return case
        when the_sender is null then 'the ledger does not know who sent this job; send it again'
        when grants is null then format('the grants of the job''s sender (%s) are no longer known; send the job again', the_sender)
        when not exists (select from unnest(grants) held where gaia.grant_covers(held, kind, name))
            then format('the job''s sender (%s) lacks the grant %s:%s', the_sender, kind, name) end;
end $$;

-- Returns why a job's handler must not get these marked names, or null if it can. If we do not know the grants of the sender, as for a
-- role that was dropped, the check at the entrance stands.
create or replace function gaia.names_refusal(the_sender text, kinds text[], names text[]) returns text
language plpgsql stable as $$
declare
    grants pg_catalog.text[];
begin
    if starts_with(the_sender, 'gaia http ') then
        grants := gaia.http_grants(the_sender);
    else
        grants := gaia.sender_grants(coalesce(the_sender, ''));
    end if;
    return (
        select format('the job''s sender (%s) lacks the grant %s:%s', the_sender, kind, left(name, 300))
        from unnest(kinds, names) as needed (kind, name)
        where grants is not null and not exists (select from unnest(grants) held where gaia.grant_covers(held, kind, name))
        limit 1);
end $$;

-- Discards a job that a remote worker is about to claim, if its sender lacks a grant for a name that one of these schemas marks. The
-- caller has locked the job, and has its result published. Returns whether the job was discarded.
create or replace function gaia.discard_ungranted(job gaia.job, schemas text[]) returns boolean
-- Compiling the recursive statement would take longer than running it.
language plpgsql set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    refusal pg_catalog.text;
begin
    begin
        select gaia.names_refusal(coalesce(job.sender, job.producer), array_agg(kind), array_agg(name)) into refusal
        from (select distinct unnest(schemas)) given (schema),
            gaia.marked_names(gaia.readable_json(schema)::jsonb, gaia.readable_json(job.payload)::jsonb);
    exception when data_exception or program_limit_exceeded then
        refusal := 'cannot check the grants for the names in this payload, because PostgreSQL cannot read it as jsonb';
    end;
    if refusal is not null then
        perform gaia.end_job(
            job.subsystem, job.key, 'discarded', gaia.new_error('permanent', 'grant.missing', refusal), publishes => false);
    end if;
    return refusal is not null;
end $$;
