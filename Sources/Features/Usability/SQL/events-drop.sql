-- Drops old events. Returns false if that is not possible now.
-- $1 days
select usability.drop_events(now() - make_interval(days => $1))
