-- The broker may have lost the messages that workers have received. See gaia.worker.doubted_until.
-- $1 subsystems, or null for all; $2 for how long, in ms
update gaia.worker set doubted_until = greatest(doubted_until, now() + $2 * interval '1 millisecond')
where id = any (array(
    select id from gaia.worker
    where mode = 'push' and coalesce(subsystems && $1::text[], true) and doubted_until is distinct from '-infinity'
      and (state <> 'gone' or gone_at > now() - interval '10 minutes')
    order by id
    for no key update))
