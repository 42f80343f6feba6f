-- Turns jobs of fill.sql into discarded jobs with 20 causes.
-- $1 from, $2 to
update gaia.job
set state = 'discarded', output = null,
    errors = jsonb_build_array(jsonb_build_object(
        'kind', 'permanent', 'code', 'bench.' || n % 20, 'message', 'order ' || n || ' is unknown', 'attempt', 1,
        'worker', 'bench', 'at', gaia.time_text(now())))
from generate_series($1::int8, $2::int8) n
where subsystem = 'gaia' and key = md5(n::text)
