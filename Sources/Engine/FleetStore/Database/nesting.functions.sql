-- The limit on how deep the JSON of payloads, signals and results can nest.

-- Whether JSON nests deeper than 100 levels (`CanonicalJSON.depthMax`). We must not store such JSON, because workers refuse to parse it.
create or replace function gaia.is_too_deep(value jsonb) returns boolean
language sql immutable as $$ select value @? 'strict $.**{100} ? (@.type() == "array" || @.type() == "object")' $$;
