-- The number of pages in the job table.
select pg_relation_size('gaia.job') / current_setting('block_size')::int8
