-- Memories by id, and optionally those that have replaced them.
-- $1 principal, $2 ids, $3 whether to add the replacements
select gaia.memory_document(m)
from gaia.memory m
where m.id = any ($2::int8[] || array(select replaced_by from gaia.memory where $3 and id = any ($2::int8[])))
  and (select principal from gaia.memory_user where id = m.owner) = $1
