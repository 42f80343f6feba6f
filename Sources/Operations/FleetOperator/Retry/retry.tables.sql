-- Retry runs jobs again after they have ended. It needs no table of its own: see retry.functions.sql.

-- One line in the preview of a retry: see plans.functions.sql. `action` is 'run', 'repeat', 'keep' or 'leave'.
-- If `step` is null, the line is about the job itself. `other` names the step, job or run that `reason` refers to.
create type gaia.retry_line as (job text, step text, action text, reason text, other text);
