-- Lets Swift workers serve a subsystem. The leader sends its offers back to the broker.
-- $1 name
delete from gaia.pull_subsystem where name = $1
