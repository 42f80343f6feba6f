-- Adds new members and their classes. For "offset 0", see members-lock.sql.
-- $1 classes, $2 learners, $3 whether consent is assumed
with new as materialized (
    select * from unnest($1::text[], $2::text[]) as w (class, learner)
    where not exists (select from usability.member m where m.class = w.class and m.learner = w.learner offset 0)
), classes as (
    insert into usability.class (id)
    select distinct class from new where not exists (select from usability.class where id = new.class offset 0) order by 1
    on conflict do nothing
    returning id
)
insert into usability.member (class, learner)
select * from new
-- The count makes the classes come first.
where (select count(*) from classes) >= 0
  and coalesce((select is_granted from usability.consent where learner_hash = usability.hash(new.learner)), $3)
order by 1, 2
on conflict do nothing
