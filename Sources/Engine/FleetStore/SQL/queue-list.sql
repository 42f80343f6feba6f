-- How far each queue was compared, and how many jobs it has lost lately.
select subsystem, urgent, checked_until, case when lost_at > now() - interval '1 hour' then lost_jobs else 0 end as lost_jobs
from gaia.queue
order by subsystem, urgent
