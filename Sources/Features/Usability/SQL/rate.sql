-- Stores a rating once. Returns whether the learner has given consent.
-- $1 learner, $2 id, $3 class, $4 lesson, $5 app, $6 rating, $7 comment or null, $8 whether consent is assumed
with consent as (
    select coalesce((select is_granted from usability.consent where learner_hash = usability.hash($1)), $8) as is_granted
), stored as (
    insert into usability.rating (learner, id, class, lesson, app, rating, comment)
    select $1, $2, $3, $4, $5, $6, $7::text from consent where is_granted
    on conflict do nothing
)
select is_granted from consent
