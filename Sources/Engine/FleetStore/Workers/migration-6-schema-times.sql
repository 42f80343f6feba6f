-- The order of a type's releases.

alter table gaia.job_type add schema_times jsonb not null default '{}';
