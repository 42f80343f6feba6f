-- Fills and measures a ledger, for benchmarks.

-- name: fill
-- Adds finished jobs for benchmarks, like those of a busy fortnight, with keys in random order.
-- $1 from, $2 to
insert into gaia.job (
    subsystem, key, type, state, attempt, attempts_max, token, payload, payload_hash, created_at, claimed_at, finished_at,
    output)
select 'gaia', md5(n::text), 'gaia.noop.v1', 'succeeded', 1, 10, 1, '{}', sha256('{}'), t, t, t, 'null'
from (select n, now() - random() * interval '14 days' as t from generate_series($1::int8, $2::int8) n) s;

-- name: fillDiscarded
-- Turns jobs of `SQL.fill` into discarded jobs with 20 causes.
-- $1 from, $2 to
update gaia.job
set state = 'discarded', output = null,
    errors = jsonb_build_array(jsonb_build_object(
        'kind', 'permanent', 'code', 'bench.' || n % 20, 'message', 'order ' || n || ' is unknown', 'attempt', 1,
        'worker', 'bench', 'at', gaia.time_text(now())))
from generate_series($1::int8, $2::int8) n
where subsystem = 'gaia' and key = md5(n::text);

-- name: ledgerSize
-- The size of the job table, and its number of rows.
select pg_table_size('gaia.job') as table_bytes, pg_indexes_size('gaia.job') as index_bytes,
    (select count(*) from gaia.job) as jobs;

-- name: countDone
-- The number of succeeded jobs whose keys have this prefix. $1 prefix
select count(*) from gaia.job where state = 'succeeded' and starts_with(key, $1);

-- name: endsDone
-- When the succeeded jobs whose keys have this prefix ended: seconds since 1970, in order. $1 prefix
select extract(epoch from finished_at)::float8 from gaia.job where state = 'succeeded' and starts_with(key, $1) order by 1;

-- name: dependencyOpen
-- Whether the leader has any dependency left to review.
select exists (select from gaia.dependency where state in ('waiting', 'blocked'));
