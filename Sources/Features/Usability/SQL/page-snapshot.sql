-- The time of the last snapshot up to a time, or else of the first one; and the time of the snapshot after it.
-- $1 class, $2 time
select s.at, (select min(at) from usability.snapshot where class = $1 and at > s.at)
from (select coalesce(
    (select max(at) from usability.snapshot where class = $1 and at <= $2),
    (select min(at) from usability.snapshot where class = $1)) as at offset 0) s
