-- The subsystems that pull workers serve.
select name, attempts_max, claim_limit_ms, repeatable from gaia.pull_subsystem order by name
