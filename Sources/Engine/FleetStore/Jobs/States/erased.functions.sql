-- How a job ends when the only person that it was for is erased: see screening.functions.sql.

-- Returns the errors of such a job. Its earlier errors go, because they can name the person.
-- Few jobs need this. If PostgreSQL could inline it, it would set up the expression for each insert of a job.
create or replace function gaia.erased_errors(the_attempt integer) returns jsonb
language plpgsql stable as $$
begin
    return jsonb_build_array(
        gaia.new_error('cancelled', 'erased', 'the person that it was for is erased') || jsonb_build_object('attempt', the_attempt));
end $$;

-- Cancels a locked job at once, without any undo. The token rises, so a running attempt can no longer write to it. The caller must arrange
-- that its result is published.
create or replace function gaia.cancel_erased(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    update gaia.job
    set state = 'cancelled', token = token + 1, waits_for = null, not_before = null, is_dropped = false,
        finished_at = coalesce(finished_at, now()), errors = gaia.erased_errors(attempt)
    where subsystem = the_subsystem and key = the_key;
end $$;
