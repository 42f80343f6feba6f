-- The people who have asked to be erased, and where payloads name people.
--
-- For example, `gaia forget zoe` adds a row to gaia.erased_person, and removes her data from her jobs: see erasing.functions.sql.

-- Says where a job type's payload has a person's id: in the JSON field `member`. If `list` is set, we look in each entry of that array.
create table gaia.person_field (type text primary key, member text not null, list text);

-- The erased people, stored as the SHA-256 of their id. We cancel new jobs for them on arrival.
create table gaia.erased_person (hash bytea primary key, at timestamptz not null default now());
