-- One step of a search without an index: the matching jobs in some pages of the table, from the last to the first.
-- $1 type or subsystem, $2 subject, $3 state (each '' for any), $4 at most, $5 first page, $6 the row after the last
select ctid::text as position, true as matches, subsystem, key, type,
    coalesce(gaia.wait_of(subsystem, key, not_before), state) as state, attempt, subject, created_at
from gaia.job
where ctid >= format('(%s,0)', $5::int8)::tid and ctid < $6::text::tid
  and $1::text in ('', type, subsystem) and $2::text in ('', subject) and $3::text in ('', state)
order by ctid desc
limit $4
