-- How long until the next scheduled job is due; null if there is none.
-- $1 whether to ignore jobs that have been due for a while
select (extract(epoch from min(due_at) - now()) * 1000)::int8 as wait_ms
from gaia.scheduled_job
where reason <> 'answer' and due_at > case when $1 then now() - interval '50 milliseconds' else '-infinity' end
