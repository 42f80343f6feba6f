-- Memories of users, with their words and vectors (docs/how-to/memory.md).

-- The database can have the extension already, in any schema. This kind of function body refers to it by its id, and not by its
-- name. So callers need no rights on that schema, and the extension can move to another one.
do $$
declare
    otherwise constant text := ', or add memory to features.off (GAIA_FEATURES_OFF) of all processes; then run gaia migrate again';
    home regnamespace;
begin
    if to_regcollation('"und-x-icu"') is null then
        raise exception 'the feature memory needs ICU' using hint = 'use a PostgreSQL that has it, and the encoding UTF8' || otherwise;
    end if;
    -- Some providers refuse "create extension" for all but their administrator, even with "if not exists". Each has its own error code.
    if not exists (select from pg_extension where extname = 'unaccent') then
        begin
            create extension unaccent schema gaia;
        exception when others then
            raise exception 'the feature memory needs the extension unaccent, which cannot be created: %', sqlerrm using hint = case
                when exists (select from pg_available_extensions where name = 'unaccent')
                then 'ask the administrator to run "create extension unaccent" in this database'
                else 'install PostgreSQL''s contrib modules' end || otherwise;
        end;
    end if;
    select extnamespace into home from pg_extension where extname = 'unaccent';
    if not has_schema_privilege(home::oid, 'usage') then
        raise exception 'the feature memory needs the extension unaccent, but cannot use its schema %', home
            using hint = format('ask the administrator to run: grant usage on schema %s to %I', home, current_user) || otherwise;
    end if;
    execute format(
        'create function gaia.unaccented(word text) returns text language sql stable return %s.unaccent(%L, word)',
        home, home || '.unaccent');
end $$;

create table gaia.memory_user (
    id bigserial primary key,
    principal text collate "C" not null,
    name text collate "C" not null,
    memories integer not null default 0,
    -- The sum of gaia.memory_bytes, and 1,000 for this row, which stays when its memories are deleted one by one.
    bytes bigint not null default 0,
    -- A query is stemmed in each of these languages.
    languages text[] not null default '{}',
    -- How many vectors were ever added, and how often some were removed. A process compares its cache with these.
    vector_version bigint not null default 0,
    vector_removals bigint not null default 0,
    unique (principal, name)
) with (fillfactor = 50);
create index memory_user_name on gaia.memory_user (name);

-- The sums of gaia.memory_user for each principal that has users. A trigger keeps them. Lock this row after that of the user.
create table gaia.memory_usage (
    principal text collate "C" primary key,
    memories bigint not null,
    bytes bigint not null
) with (fillfactor = 50);

-- The free space lets access counts change without new index entries.
create table gaia.memory (
    id bigserial primary key,
    owner bigint not null references gaia.memory_user on delete cascade,
    -- The number of words, for ranking.
    length integer not null,
    type text not null,
    session text not null default '',
    created_at timestamptz not null default now(),
    happened_at timestamptz not null default now(),
    -- When another memory replaced it, and the current memory in its place. That is null if it was deleted.
    ended_at timestamptz,
    replaced_by bigint,
    updated_at timestamptz,
    accessed_at timestamptz,
    access_count bigint not null default 0,
    tags text[] not null default '{}',
    language text not null,
    source text not null default '',
    -- Not jsonb, which changes numbers and refuses some strings.
    metadata json not null default '{}',
    content text not null,
    content_hash bytea not null,
    words text[] collate "C" not null
) with (fillfactor = 85);
create index memory_owner on gaia.memory (owner, id);
create unique index memory_repeat on gaia.memory (owner, content_hash, type, happened_at) where ended_at is null;
create index memory_session on gaia.memory (owner, session, happened_at, id) where session <> '';
-- The condition is always true. It keeps statements that do not name it from choosing this index.
create index memory_time on gaia.memory (owner, happened_at, id) where length >= 0;
create index memory_ended on gaia.memory (owner, replaced_by) where ended_at is not null;
-- Without fastupdate, a search does not have to read a list of recent entries of all users.
create index memory_words on gaia.memory using gin (words) with (fastupdate = off);

create table gaia.memory_model (
    id bigserial primary key,
    name text not null,
    dimensions integer not null,
    -- Memories below this id are older than the model. Those below backfill_below are not in gaia.memory_pending yet.
    first_memory bigint not null,
    backfill_below bigint not null,
    -- Whether all older memories have been embedded.
    is_ready boolean not null,
    unique (name, dimensions)
);

create table gaia.memory_vector (
    memory bigint not null references gaia.memory on delete cascade,
    owner bigint not null,
    -- The user's vector_version when it was added.
    version bigint not null,
    model bigint not null references gaia.memory_model on delete cascade,
    -- The signs of the numbers. pgvector compares these first.
    signs bit varying not null,
    -- Its length is 1. pgvector can cast this type, so you can install or remove the extension at any time.
    embedding real[] not null,
    primary key (memory, model)
) with (autovacuum_vacuum_insert_scale_factor = 0.01);
alter table gaia.memory_vector alter embedding set storage external, alter embedding set statistics 0;
create index memory_vector_owner on gaia.memory_vector (owner, model, version) include (memory, signs);

-- Memories that wait for a vector. The row of a deleted memory stays until a job finds that it is gone.
create table gaia.memory_pending (
    model bigint not null references gaia.memory_model on delete cascade,
    memory bigint not null,
    -- The key of the job memory.embed.v1 that has it.
    job text,
    primary key (model, memory)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 5000);
create index memory_pending_job on gaia.memory_pending (job) where job is not null;

-- The jobs whose payload or output has the text of these memories. A deletion removes it there too.
create table gaia.memory_job (
    key text primary key,
    owner bigint not null references gaia.memory_user on delete cascade,
    memories bigint[] not null,
    created_at timestamptz not null default now()
);
create index memory_job_owner on gaia.memory_job (owner, created_at);
