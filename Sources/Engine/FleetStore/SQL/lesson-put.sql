-- Creates, opens or closes a lesson. Null keeps a value.
-- $1 name, $2 title, $3 closed
insert into gaia.lesson as l (name, title, closed) values ($1, coalesce($2::text, ''), coalesce($3::bool, false))
on conflict (name) do update set title = coalesce($2::text, l.title), closed = coalesce($3::bool, l.closed)
returning closed
