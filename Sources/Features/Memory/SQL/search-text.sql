-- The memories that have any word of the query, the best first. The rank is BM25 with k1 = 1.2 and b = 0.75 (Robertson and Zaragoza,
-- "The Probabilistic Relevance Framework", 2009). Memories are short, so a word counts once in each.
-- The limits bound the work. Long words are usually the rare ones, and a word that thousands of memories have says little.
-- $1 to $6 the filters, $7 owner, $8 query, $9 at most
with word as (
    select word
    from gaia.memory_user u, unnest(u.languages) language, unnest(gaia.memory_words(u.id, language, $8)) word
    where u.id = $7
    group by word
    order by length(word) desc, word
    limit 32
), hit as materialized (
    select hits.*
    from word, lateral (
        select id, length, (count(*) over ())::float8 as found_in
        from (
            select m.id, m.length from gaia.memory m
            where m.words @> array[word.word] collate "C"
              and gaia.memory_passes(m, $1::text, $2::text[], $3::text, $4::timestamptz, $5::timestamptz, $6)
            limit 5000) m) hits
)
select id
from hit
group by id, length
order by
    sum(ln(((select memories from gaia.memory_user where id = $7) + 1) / (found_in + 0.5)))
    / (1.3 + 0.9::float8 * length / (select avg(length)::float8 from hit)) desc,
    id desc
limit $9
