-- What each worker runs. During a rolling deploy, workers differ, and gaia.job_type has only the schema of the one that started last.

alter table gaia.worker
    -- The setting worker.release.
    add column release text,
    -- The types that it has handlers for, each with its JSON Schema as a string.
    add column types jsonb not null default '{}',
    -- Equal for workers with the same types and schemas. Statements read `types`, which is large, from only one of them.
    add column types_hash bytea;
