-- How a bulk cancel reaches dead letters (rule 7 of docs/guarantees.md).
--
-- The job of a dead letter is not in gaia.job, so we note a request to cancel its key. If an operator publishes the message again, the
-- claim finds that request, and ends the job without running it.

-- Whether a dead letter meets the conditions of a `JobFilter`, except for a text in its payload, which only the broker has.
-- It counts as a queued job that was created when it was dead-lettered.
create or replace function gaia.letter_matches(letter gaia.dead_letter, filter jsonb) returns boolean
language sql stable as $$
    select (letter.type is not null and letter.dropped_at is null
        and filter ->> 'state' in ('', 'queued') and concat(filter ->> 'cause', filter ->> 'worker', filter ->> 'error') = ''
        and case when filter -> 'isWholeKey' = 'true' then letter.key = filter ->> 'key' else starts_with(letter.key, filter ->> 'key') end
        and filter ->> 'type' in ('', letter.type, letter.subsystem)
        and filter ->> 'run' in ('', letter.run)
        and coalesce(filter -> 'jobs' ? (letter.subsystem || '/' || letter.key), true)
        and gaia.microseconds(letter.at) >= coalesce((filter ->> 'from')::bigint, 0)
        and coalesce(gaia.microseconds(letter.at) < (filter ->> 'until')::bigint, true)
        and (filter ->> 'subject' = '' or
            (letter.subject = filter ->> 'subject' or filter -> 'isExact' = 'false' and starts_with(letter.subject, filter ->> 'subject'))
            -- As in a search, a subject does not find the jobs of a type whose subjects the caller must not see.
            and not filter #> '{access,concealed}' ?| array['*', letter.type, letter.subsystem]
            and (filter #> '{access,readable}' ?| array['*', letter.type, letter.subsystem]
                or not filter #> '{access,hidden}' ?| array['*', letter.type, letter.subsystem]))) is true
$$;

-- Adds the dead letters that a cancel or a take-back reaches to the count of that action, and returns the action.
create or replace function gaia.bulk_count_letters(inout bulk gaia.bulk_action, jobs_max integer)
language plpgsql as $$
begin
    with matched as materialized (
        select letter.*, case
            when bulk.verb = 'take-back' then case when request.has_others then 'decided' end
            when bulk.filter ->> 'payload' <> '' then 'unsearchable' end as objection
        from gaia.dead_letter letter left join gaia.cancellation_by_key(letter.subsystem, letter.key) request on true
        where case bulk.verb when 'cancel' then gaia.letter_matches(letter, bulk.filter) else request.bulk_action = bulk.takes_back end
          and not exists (select from gaia.job_by_key(letter.subsystem, letter.key))
    ), taken as materialized (
        select * from matched where objection is null limit jobs_max - bulk.jobs
    ), stored as (
        insert into gaia.bulk_job (action, place, subsystem, key, since, is_dead_letter)
        select bulk.id, '{0}', subsystem, key, at, true from taken on conflict do nothing
    )
    select bulk.jobs + (select count(*) from taken), bulk.jobs + (select count(*) from matched where objection is null) > jobs_max,
        bulk.longer_subjects + (select count(*) from taken where subject <> nullif(bulk.filter ->> 'subject', '')),
        array(select unnest(bulk.types) union select type from taken where type is not null order by 1),
        gaia.add_counts(bulk.states, (select jsonb_build_object('dead-lettered', count(*)) from taken having count(*) > 0)),
        gaia.add_counts(bulk.left_alone, (
            select jsonb_object_agg(objection, count)
            from (select objection, count(*) from matched where objection is not null group by 1) counted))
    into bulk.jobs, bulk.is_cut, bulk.longer_subjects, bulk.types, bulk.states, bulk.left_alone;
end $$;

-- Cancels a job for a bulk action, and marks the request so that the action can be taken back. The caller must have locked the job, if
-- the ledger has it. Returns false if an open transaction is in the way.
create or replace function gaia.bulk_cancel(bulk gaia.bulk_action, the_subsystem text, the_key text) returns boolean
language plpgsql as $$
declare
    was_decided constant boolean := exists (select from gaia.cancellation_by_key(the_subsystem, the_key) where is_decision);
begin
    if not gaia.cancel_at_once(the_subsystem, the_key, bulk.reason, is_decision => true) then
        return false;
    end if;
    update gaia.cancellation set bulk_action = bulk.id, has_others = was_decided where subsystem = the_subsystem and key = the_key;
    return true;
end $$;

-- The broker also dead-letters messages by itself, for example when they expire. We learn of those later, so a count can miss them.
-- Call this before you note such letters or publish them again: it cancels each job that was sent before a bulk cancel whose filter it
-- meets. A cancel that was limited, stopped or taken back does not apply. Returns how many jobs it has cancelled.
create or replace function gaia.cancel_unknown_letters(letters gaia.dead_letter[]) returns integer
language sql as $$
    select count(*) filter (where gaia.bulk_cancel(bulk, subsystem, key))::integer
    from (
        select distinct on (letter.subsystem, letter.key) letter.subsystem, letter.key, bulk
        from unnest(letters) letter, gaia.bulk_action bulk
        where bulk.verb = 'cancel' and bulk.state in ('running', 'done') and letter.at < bulk.cutoff and bulk.filter ->> 'payload' = ''
          and bulk.jobs = (select sum(value::bigint) from jsonb_each_text(bulk.states)) and gaia.letter_matches(letter, bulk.filter)
          and not exists (select from gaia.bulk_action where takes_back = bulk.id and state in ('running', 'done', 'stopped'))
          and not exists (select from gaia.dead_letter_by_key(letter.subsystem, letter.key) where at <= bulk.cutoff)
          and not exists (select from gaia.cancellation_by_key(letter.subsystem, letter.key) where bulk_action is not null)
          and not exists (select from gaia.job_by_key(letter.subsystem, letter.key))
        order by letter.subsystem, letter.key, bulk.created_at) reached
$$;
