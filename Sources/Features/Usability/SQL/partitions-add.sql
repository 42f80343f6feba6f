-- $1 times
select usability.add_partitions($1)
