-- The time zones that the database knows.
select name from pg_timezone_names order by name
