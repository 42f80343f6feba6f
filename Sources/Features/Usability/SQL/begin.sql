-- The first statement of a transaction that stores data about learners. Returns the time.
select now(), usability.lock_consent(true)
