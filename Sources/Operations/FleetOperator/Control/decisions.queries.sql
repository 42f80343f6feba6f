-- How jobs are cancelled and resolved.

-- name: resolve :one
-- null: @output, @token, @step
-- Resolves a job. The operator can pass the fencing token that they saw. If the job has run again since, we only answer 'changed'.
select case when @token::int8 <> (gaia.job_to_decide(@subsystem, @key)).token then 'changed'
    else gaia.resolve(
        the_subsystem => @subsystem, the_key => @key, decision => @decision, the_output => @output, the_reason => @reason, step => @step)
    end as answer;

-- name: cancel :one
select gaia.cancel(@subsystem, @key, @reason);

-- name: runNow :one
select gaia.run_now(@subsystem, @key);

-- name: reschedule :one
-- null: @at, due
-- Moves a job to the time @at, or if that is null, to the end of the delay. The database's clock then says when the delay begins.
select gaia.time_text(gaia.reschedule(@subsystem, @key, coalesce(@at::timestamptz, now() + gaia.from_ms(@delay_ms::int8)))) as due;

-- name: wakeNow :one
select gaia.wake_now(@subsystem, @key);
