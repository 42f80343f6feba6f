-- The statements of a search for jobs. `SearchPlan` chooses which jobs to read, and `SearchScan` how many at a time.

-- name: searchSettings :count
-- Run this before each statement of a search. For the rest of the transaction, any connection then plans as `FleetStore.keyed` does.
select set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true),
    set_config('plan_cache_mode', 'force_generic_plan', true);

-- name: searchLookup :optional
-- returns: JobKeys
-- null: @first_subject, @last_subject
-- The jobs that one `JobLookup` finds. No row if there are more than @jobs_max, or if the collation has no range for a key's prefix.
-- We count first, because an index alone can often answer that.
with key_range as materialized (
    select start, case when @is_whole_key::boolean then start else gaia.end_of_keys(start) end as last
    from unnest(@key_starts::text[]) start
), found as not materialized (
    select subsystem, key from unnest(@jobs::text[]) name, gaia.job_named(name) where @lookup::text = 'selected'
    union all
    select subsystem, key from gaia.job_family where @lookup = 'run' and run = @run
    union all
    select subsystem, key from gaia.discarded_with(@cause) where @lookup = 'cause'
    union all
    select subsystem, key from gaia.job where @lookup = 'subject' and subject ~>=~ @first_subject::text and subject ~<=~ @last_subject::text
    union all
    select subsystem, key from gaia.discarded_job where @lookup = 'discarded'
    union all
    select subsystem, key from gaia.indeterminate_job where @lookup = 'indeterminate'
    union all
    select subsystem, key from gaia.dependency where @lookup = 'blocked' and state = 'blocked'
    union all
    select subsystem, key from gaia.scheduled_job where @lookup = 'scheduled'
    union all
    select subsystem, key from gaia.dependency where @lookup = 'scheduled' and state in ('waiting', 'blocked')
    union all
    select job.subsystem, job.key
    from key_range, lateral (select subsystem, key from gaia.job where key between start and last offset 0) job
    where @lookup = 'key' and split_part(@type, '.', 1) in ('', job.subsystem)
)
select subsystems, keys
from (select coalesce(array_agg(subsystem), '{}') as subsystems, coalesce(array_agg(key), '{}') as keys from found) listed
where (select count(*) from (select from found limit @jobs_max::int + 1) counted) <= @jobs_max
  and (@lookup <> 'key' or not exists (select from key_range where last is null));

-- name: searchSubjects :many
-- not null: name
-- The subjects in a range, with one index lookup for each.
with recursive known (name) as (
    (select subject from gaia.job where subject ~>=~ @first::text and subject ~<=~ @last::text order by subject using ~<~ limit 1)
    union all
    select next.subject from known, lateral (
        select subject from gaia.job where subject ~>~ known.name and subject ~<=~ @last order by subject using ~<~ limit 1) next)
select name::text from known limit @at_most;

-- name: searchNextOfRun :one
-- null: created_at
-- When the next job of a run was created, at or beyond @time. Null if there is none.
select case when @oldest_first::boolean
    then (select created_at from gaia.job_family where run = @run and created_at >= @time order by created_at limit 1)
    else (select created_at from gaia.job_family where run = @run and created_at <= @time order by created_at desc limit 1)
    end as created_at;

-- name: searchCasings :one
-- The usual ways to capitalise a text. The database's locale decides, because it also turns the payloads into lower case.
select array[@text::text, lower(@text), upper(@text), initcap(@text)] as casings;

-- name: searchBatch :many
-- null: @user, @jobs, last_time, last_hash, created_at, hash, subsystem, key, type, state, attempt, subject
-- Reads the next @size jobs of one `SearchSource`, and tests them. Each row has the totals of the batch, and one of its first @at_most
-- matches. If there are none, there is one row without a job. The counts by state leave out the jobs that were dropped or resolved.
with batch as (
    select * from gaia.all_jobs_after(@oldest_first, @after_time, @after_hash, @end_time, @size) where @source::text = 'all'
    union all
    select * from gaia.discarded_jobs_after(@oldest_first, @after_time, @after_hash, @end_time, @size) where @source = 'discarded'
    union all
    select * from gaia.subject_jobs_after(@subjects, @oldest_first, @after_time, @after_hash, @end_time, @size) where @source = 'subjects'
    union all
    select * from gaia.listed_jobs_after(@subsystems, @keys, @oldest_first, @after_time, @after_hash, @end_time, @size)
    where @source = 'listed'
), tested as materialized (
    select created_at, hash, subsystem, key, type, state, attempt, waits_for, is_dropped,
        case when subject is not null and shows_subject then subject end as subject,
        key is not null
        and (@key::text = '' or key in (@key, @prefixed_key::text)
            or not @is_whole_key::boolean and (starts_with(key, @key) or starts_with(key, @prefixed_key)))
        and (@type::text = '' or @type in (type, subsystem))
        and (@run::text = '' or not is_plain and (select run = @run from gaia.job_family_of(job.subsystem, job.key)))
        and (@jobs::text[] is null or subsystem || '/' || key = any (@jobs))
        and (@worker::text = '' or worker = any (array(select id from gaia.worker where name = @worker)))
        and (@subject::text = '' or (subject = @subject or not @is_exact and starts_with(subject, @subject)) and shows_subject)
        and (cardinality(@states::text[]) = 0 or state = any (@states))
        and (@wait::text = '' or waits_for is not null and gaia.wait_of(subsystem, key, waits_for) = @wait)
        and (@sees_all or is_readable)
        -- A message from a program can have colours, which the person does not see as text.
        and (@error::text = '' or errors <> '[]' and exists (
            select from jsonb_array_elements(errors) error
            where strpos(lower(error ->> 'code'), lower(@error)) > 0
               or shows_content and strpos(lower(regexp_replace(error ->> 'message', '\e\[[0-9;:]*m', '', 'g')), lower(@error)) > 0))
        -- Not `like`, which can take minutes for one payload, and cannot be cancelled meanwhile.
        and (cardinality(@spellings::text[]) = 0 or shows_content and exists (
            select from lower(payload) lowered, unnest(array(select distinct lower(given) from unnest(@spellings) given)) spelling
            where strpos(lowered, spelling) > 0))
        and (not @only_discarded or state = 'discarded'
            and (select @cause::text in ('', cause, fingerprint) from gaia.discarded_by_key(job.subsystem, job.key))) as matches
    from batch job,
        lateral (
            select gaia.names_job(@concealed, type, subsystem) as is_concealed, gaia.names_job(@readable, type, subsystem)
                and (@user::text is null or subject is not distinct from @user and type <> all (@internal_types::text[])) as is_readable
        ) access,
        lateral (
            select is_readable and not is_concealed as shows_content,
                (is_readable or not gaia.names_job(@hidden, type, subsystem)) and not is_concealed as shows_subject) shown
)
select total.size, total.matches, by_state.states, by_state.counts, last.created_at as last_time, last.hash as last_hash,
    page.created_at, page.hash, page.subsystem, page.key, page.type,
    coalesce(gaia.wait_of(page.subsystem, page.key, page.waits_for), page.state) as state, page.attempt, page.subject::text
from (select count(*)::int as size, (count(*) filter (where matches))::int as matches from tested) total
cross join (
    select coalesce(array_agg(state::text), '{}') as states, coalesce(array_agg(jobs), '{}') as counts
    from (select state, count(*) as jobs from tested where @counts_states and matches and not is_dropped group by state) counted) by_state
left join (
    (select created_at, hash from tested where @oldest_first order by created_at desc, hash desc limit 1)
    union all
    (select created_at, hash from tested where not @oldest_first order by created_at, hash limit 1)) last on true
left join (
    (select * from tested where matches and @oldest_first order by created_at, hash limit @at_most)
    union all
    (select * from tested where matches and not @oldest_first order by created_at desc, hash desc limit @at_most)) page on true
order by case when @oldest_first then page.created_at end, case when @oldest_first then page.hash end, page.created_at desc, page.hash desc;
