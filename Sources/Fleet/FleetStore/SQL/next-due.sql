-- How long until the next scheduled job is due; null if there is none.
select (extract(epoch from min(due_at) - now()) * 1000)::int8 as wait_ms from gaia.scheduled_job where reason <> 'answer'
