-- The texts that a job must embed. $1 its key
select m.id, m.content from gaia.memory m
where m.id = any (array(select memory from gaia.memory_pending where job = $1))
order by m.id
