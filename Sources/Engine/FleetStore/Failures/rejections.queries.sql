-- Records the messages that workers and dispatchers have rejected.

-- name: deadLetterNote :count
-- null: @types[], @runs[], @subjects[], @reasons[]
-- Records that the messages of these jobs were dead-lettered, or that an operator has deleted them. We skip jobs that are stored in
-- gaia.job. If the broker dead-lettered a message by itself, it may have no row yet, so deleting the message adds one.
insert into gaia.dead_letter (subsystem, key, dropped_at, type, run, subject, reason)
select distinct on (subsystem, key)
    subsystem, key, case when @is_dropped::bool then now() end, type, run, case when not @is_dropped then subject end, reason
from unnest(@subsystems::text[], @keys::text[], @types::text[], @runs::text[], @subjects::text[], @reasons::text[])
    as given (subsystem, key, type, run, subject, reason)
where not exists (select from gaia.job_by_key(given.subsystem, given.key))
order by subsystem, key
on conflict (subsystem, key) do update
set at = case when @is_dropped then dead_letter.at else now() end, dropped_at = excluded.dropped_at,
    type = excluded.type, run = excluded.run, subject = excluded.subject, reason = excluded.reason;

-- name: deadLetterForget :count
-- Forgets dead letters that an operator has published again. We keep rows newer than @before: their new message was rejected too.
-- @before: a time before the messages were published.
with forgotten as (
    delete from gaia.dead_letter where (subsystem, key) in (select * from unnest(@subsystems::text[], @keys::text[])) and at < @before
)
select gaia.forget_decoding(@subsystems, @keys)::text;
