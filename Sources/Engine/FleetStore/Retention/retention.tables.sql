-- What the ledger forgets: old jobs, and the data of people who ask for that.
--
-- For example, `gaia forget zoe` adds a row to gaia.erased_person, and removes her data from her jobs. Retention needs no table of its own:
-- it finds old jobs through the index job_kept.

-- The member of a type's payload that has the id of a person. With `list`, each entry of that list has the member.
create table gaia.person_field (type text primary key, member text not null, list text);

-- People who are erased, by the SHA-256 of their id. Their jobs are cancelled when they arrive.
create table gaia.erased_person (hash bytea primary key, at timestamptz not null default now());
