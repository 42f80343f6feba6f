-- The people who have asked to be erased, and where payloads name people.
--
-- For example, `gaia forget zoe` adds a row to gaia.erased_person, and removes her data from her jobs: see erasing.functions.sql.

-- Says where a job type's payload has a person's id: in the JSON field `member`. If `list` is set, we look in each entry of that array.
create table gaia.person_field (type text primary key, member text not null, list text);

-- The erased people, stored as the SHA-256 of their id. We cancel new jobs for them on arrival.
create table gaia.erased_person (hash bytea primary key, at timestamptz not null default now());

-- The people that a job's payload names, as hashes. An erasure finds a person's jobs by them. Lock the job before you change its row.
create table gaia.job_people (
    subsystem text not null,
    key text not null,
    people bigint[] not null,
    primary key (key, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.02);
create index job_people_named on gaia.job_people using gin (people);
