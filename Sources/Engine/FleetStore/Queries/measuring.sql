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

-- name: dependencyOpen
-- Whether the leader has any dependency left to review.
select exists (select from gaia.dependency where state in ('waiting', 'blocked') or progress = 'busy');
