-- Stores, reads and searches the memories of a user.

-- name: add
-- $1 principal, $2 user, $3 type, $4 content, $5 language, $6 tags, $7 metadata, $8 session, $9 source, $10 the memory that it
-- replaces or null, $11 the most memories of a user, $12 the key of the job or null, $13 and $14 the quota, $15 when it happened or null
select document, is_new
from gaia.memory_add($1, $2, $3, $4, $5, $6, $7::text::json, $8, $9, $10::int8, $11, $12::text, $13, $14, $15::timestamptz);

-- name: change
-- $1 principal, $2 id; each of these or null: $3 type, $4 content, $5 tags, $6 metadata, $7 session, $8 source; $9 and $10 the quota;
-- $11 when it happened or null
select gaia.memory_change($1, $2, $3::text, $4::text, $5::text[], $6::text::json, $7::text, $8::text, $9, $10, $11::timestamptz);

-- name: delete
-- $1 principal; $2 user or $3 id
select gaia.memory_delete($1, $2::text, $3::int8);

-- name: forget
-- $1 person
select gaia.memory_forget($1, 1000);

-- name: read
-- Memories by id, and optionally those that have replaced them.
-- $1 principal, $2 ids, $3 whether to add the replacements
select gaia.memory_document(m)
from gaia.memory m
where m.id = any ($2::int8[] || array(select replaced_by from gaia.memory where $3 and id = any ($2::int8[])))
  and (select principal from gaia.memory_user where id = m.owner) = $1;

-- name: list
-- A page of a user's memories, the last one that was stored first.
-- $1 to $6 the filters, $7 principal, $8 user, $9 below this id, $10 at most
select gaia.memory_document(m)
from gaia.memory m
where m.owner = (select id from gaia.memory_user where principal = $7 and name = $8) and m.id < $9
  and gaia.memory_passes(m, $1::text, $2::text[], $3::text, $4::timestamptz, $5::timestamptz, $6)
order by m.id desc
limit $10;

-- name: latest
-- The memories that have happened last.
-- $1 to $6 the filters, $7 principal, $8 user, $9 at most
select m.id
from gaia.memory m
where m.owner = (select id from gaia.memory_user where principal = $7 and name = $8) and m.length >= 0
  and gaia.memory_passes(m, $1::text, $2::text[], $3::text, $4::timestamptz, $5::timestamptz, $6)
order by m.happened_at desc, m.id desc
limit $9;

-- name: neighbours
-- Pairs of a memory and the one just before or after it in its session. What follows a question is its answer.
-- $1 ids
select m.id, n.id as neighbour, n.is_next and m.content ~ '[?\uff1f]\s*$' as is_answer
from gaia.memory m, lateral (
    (select id, false as is_next from gaia.memory
     where owner = m.owner and session = m.session and session <> '' and (happened_at, id) < (m.happened_at, m.id)
     order by happened_at desc, id desc limit 1)
    union all
    (select id, true from gaia.memory
     where owner = m.owner and session = m.session and session <> '' and (happened_at, id) > (m.happened_at, m.id)
     order by happened_at, id limit 1)) n
where m.id = any ($1::int8[]) and octet_length(m.session) > 0;

-- name: accessed
-- Adds to the access counts. It skips locked rows, so it cannot deadlock with a deletion. Returns the ids that it skipped.
-- $1 ids, $2 counts, $3 times of the last access
with locked as materialized (
    select id from gaia.memory where id = any ($1) for no key update skip locked
), counted as (
    update gaia.memory m
    set access_count = m.access_count + a.count, accessed_at = greatest(m.accessed_at, a.at)
    from unnest($1::int8[], $2::int8[], $3::timestamptz[]) as a (id, count, at)
    where m.id = a.id and (a.id in (select id from locked)) is true
)
select id from gaia.memory where id = any ($1) and id not in (select id from locked);

-- name: noteJob
-- $1 the key of the job, $2 owner, $3 ids
select gaia.memory_note_job($1, $2, $3);

-- name: scope
-- What a search must know about a user. With filters, `ids` are the memories that pass. Without, they are the few that do not.
-- $1 to $6 the filters, $7 principal, $8 user, $9 whether there are filters, $10 whether to read the ids
select u.id, u.vector_version, u.vector_removals,
    array(
        select m.id from gaia.memory m
        where $10 and $9 and m.owner = u.id
          and gaia.memory_passes(m, $1::text, $2::text[], $3::text, $4::timestamptz, $5::timestamptz, $6)
        union all
        select id from gaia.memory where $10 and not $9 and not $6 and owner = u.id and ended_at is not null) as ids,
    to_regtype('vector') is not null and to_regoperator('<~>(bit,bit)') is not null as has_pgvector,
    (select session from gaia.memory where owner = u.id and session <> '' order by session limit 1) is not null as has_sessions
from gaia.memory_user u
where u.principal = $7 and u.name = $8;

-- name: searchPgvector
-- The nearest vectors, with pgvector. It takes the 300 whose signs differ least, from the index alone, and ranks these exactly.
-- $1 owner, $2 model, $3 vector, $4 ids, $5 whether only these pass (or else all others), $6 at most
select v.memory, -(v.embedding::vector <#> (select $3::float8[]::vector)) as similarity
from gaia.memory_vector v
where v.model + 0 = $2 and v.memory = any (array(
    select memory from gaia.memory_vector
    where owner = $1 and model = $2 and (memory in (select unnest($4::int8[]))) = $5
    order by signs <~> (select gaia.memory_signs($3::float8[]::real[]))
    limit 300))
order by similarity desc, v.memory desc
limit $6;

-- name: searchText
-- The memories that have any word of the query, the best first. The rank is BM25 with k1 = 1.2 and b = 0.3 (Robertson and Zaragoza,
-- "The Probabilistic Relevance Framework", 2009). Memories are short, so a word counts once in each.
-- The limits bound the work. Long words are usually the rare ones, and a word that thousands of memories have says little.
-- `coverage` is the share of the query's words that a memory has. Another spelling of a word counts less than the word itself.
-- $1 to $6 the filters, $7 owner, $8 query, $9 at most
with sought as materialized (
    select language, query.*
    from gaia.memory_user, unnest(languages) language, gaia.memory_query(id, language, $8) query
    where id = $7
), spelled as (
    select label, max(weight) as weight, array_agg(distinct term) filter (where is_exact) as exact,
        array_agg(distinct term) filter (where not is_exact) as loose
    from sought group by label
), word as materialized (
    select * from (select distinct on (exact) * from spelled order by exact, weight desc) different
    order by weight desc, length(label) desc, label limit 32
), hit as materialized (
    select weight, hits.*
    from word, lateral (
        select id, length, max(fit) as fit, (count(*) over ())::float8 as found_in
        from (
            select memory.id, memory.length, fit
            from (values (exact, 1::float8), (loose, 0.7)) as spelling (terms, fit), lateral (
                select id, length from gaia.memory
                where words && terms collate "C"
                  and gaia.memory_passes(memory, $1::text, $2::text[], $3::text, $4::timestamptz, $5::timestamptz, $6)
                limit 5000) memory) found
        group by id, length) hits
)
select id,
    sum(weight * fit * ln(((select memories from gaia.memory_user where id = $7) + 1) / (found_in + 0.5)))
        / (1.84 + 0.36::float8 * length / (select avg(length)::float8 from hit)) as score,
    (count(*) filter (where weight = 1))::float8 / (
        select least(32, count(distinct label)) from sought where weight = 1 and label in (select label from word)
        group by language order by 1 limit 1) as coverage
from hit
group by id, length
order by score desc, id desc
limit $9;
