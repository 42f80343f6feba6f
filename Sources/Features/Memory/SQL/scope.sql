-- What a search must know about a user. With filters, `ids` are the memories that pass. Without, they are the few that do not.
-- $1 to $6 the filters, $7 principal, $8 user, $9 whether there are filters, $10 whether to read the ids
select u.id, u.vector_version, u.vector_removals,
    array(
        select m.id from gaia.memory m
        where $10 and $9 and m.owner = u.id
          and gaia.memory_passes(m, $1::text, $2::text[], $3::text, $4::timestamptz, $5::timestamptz, $6)
        union all
        select id from gaia.memory where $10 and not $9 and not $6 and owner = u.id and ended_at is not null) as ids,
    to_regtype('vector') is not null and to_regoperator('<~>(bit,bit)') is not null as has_pgvector
from gaia.memory_user u
where u.principal = $7 and u.name = $8
