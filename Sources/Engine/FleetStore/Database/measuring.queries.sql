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

-- name: fillHistory
-- Fills all rows that retention keeps, for these types, their subsystems and the fleet. Each has 40 buckets of each kind.
-- $1 types
insert into gaia.history (step_s, at, scope, succeeded, retried, discarded, waits, wait_s, runs, run_s, wait_buckets, run_buckets)
select step_s, date_bin(step_s * interval '1 second', now(), 'epoch') - n * step_s * interval '1 second', scope,
    jobs - jobs / 50, jobs / 20, jobs / 50, jobs, jobs * 0.2, jobs, jobs * 0.2, buckets, buckets
from (values (60, 49 * 60), (3600, 15 * 24), (86400, 181)) kept (step_s, steps), generate_series(0, steps - 1) n,
    (select scope, count(*) as types from unnest($1::text[]) t, unnest(array[t, split_part(t, '.', 1), '*']) scope group by 1) s,
    lateral (select types * step_s / 60 * 40 * (2 + n % 3) as jobs offset 0) j,
    lateral (select array(select jobs / 40 << 8 | b from generate_series(16, 55) b) as buckets offset 0) b
on conflict do nothing;
