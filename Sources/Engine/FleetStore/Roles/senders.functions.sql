-- The grants of whoever sent a job, for names that turn up only while it runs.
--
-- For example, the token `shop` sends a job that reads data:in/latest, which is a symbolic link to data:payroll/may.csv. Only the worker
-- can see that. So it asks whether `shop` also has the grant read-file:data:payroll/may.csv.
--
-- A job's *sender* is gaia.job.sender, or else its producer. These senders need grants, and all others are trusted:
--
--   gaia http PRINCIPAL   a token that did not have the grant for all files, or could not read the job: see `Caller.producer`
--   sql ROLE              an application's database role

-- Returns the grants that a sender has now. Null if we cannot know them, as for a token that was removed.
create or replace function gaia.sender_grants(sender text) returns text[]
language plpgsql stable as $$
declare
    the_role pg_catalog.oid;
begin
    if starts_with(sender, 'gaia http ') then
        return (select grants from gaia.token where 'gaia http ' || principal = sender and coalesce(expires_at > now(), true));
    -- A schedule gives its jobs its own sender. This job has lost it, because a message has stored the job again after a restore.
    elsif starts_with(sender, 'cron ') then
        return null;
    elsif not starts_with(sender, 'sql ') then
        return '{*}';
    end if;
    the_role := (select oid from pg_roles where 'sql ' || rolname = sender);
    return case when the_role is null then null when not gaia.needs_grants(pg_get_userbyid(the_role)) then '{*}'
        else array(select unnest(grants) from gaia.role_grant where pg_has_role(the_role, to_regrole(quote_ident(role)), 'usage')) end;
end $$;

-- Whether the sender of a new job may learn if the stored job with its key is the same. Otherwise a token could find out the payloads of
-- others by repeating guesses, so its job is a conflict in any case. gaia.can_compare has the rule for database roles.
create or replace function gaia.token_can_compare(job gaia.job, the_sender text) returns boolean
language plpgsql stable strict as $$
begin
    if not starts_with(the_sender, 'gaia http ') or coalesce(job.sender, job.producer) = the_sender
        -- Nothing is left to guess of a job that was erased completely.
        or job.erased and job.producer is null and job.payload in ('{}', '') and job.subject is null
    then
        return true;
    end if;
    return exists (
        select from unnest(gaia.sender_grants(the_sender)) held
        where gaia.grant_covers(held, 'read', job.type) or gaia.grant_covers(held, 'work', job.type));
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
