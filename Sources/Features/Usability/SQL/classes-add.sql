-- $1 classes
insert into usability.class (id)
select distinct c from unnest($1::text[]) c where not exists (select from usability.class where id = c offset 0) order by 1
on conflict do nothing
