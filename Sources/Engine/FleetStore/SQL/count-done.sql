-- The number of succeeded jobs whose keys have this prefix. $1 prefix
select count(*) from gaia.job where state = 'succeeded' and starts_with(key, $1)
