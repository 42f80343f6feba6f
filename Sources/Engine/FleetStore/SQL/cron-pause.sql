-- $1 name, $2 whether it is paused, $3 the fault for which the leader pauses it, or null
update gaia.cron
set paused = $2, fault = $3::text,
    last_pause = case
        when paused = $2 then last_pause
        when $2 then tstzrange(now(), null)
        else tstzrange(least(lower(last_pause), now()), now()) end,
    checked_at = case when paused and not $2 then now() else checked_at end,
    waits_for = case when not $2 then waits_for end,
    retry_at = case when not $2 then retry_at end
where name = $1
returning name
