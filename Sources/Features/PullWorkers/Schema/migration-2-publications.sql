-- A job's row in the backlog stays until its result is published, so gaia.pull_publication has no use.

-- A row that `gaia web` has left names results that may not be published. We ask the leader to publish them.
-- The triggers of gaia.scheduled_job call the fleet's functions, which can be older or absent.
alter table gaia.scheduled_job disable trigger user;
insert into gaia.scheduled_job (subsystem, key, due_at, reason)
select subsystem, key, now(), 'answer' from (select distinct subsystem, unnest(keys) as key from gaia.pull_publication) noted
where (select finished_at is not null from gaia.job where subsystem = noted.subsystem and key = noted.key)
on conflict (subsystem, key) do update set due_at = now(), reason = 'answer', worker = null, epoch = null;
alter table gaia.scheduled_job enable trigger user;

drop table gaia.pull_publication;

-- The view gets other columns. The schema's functions create it again, with gaia.pull_claims_of.
drop view if exists gaia.pull_claim cascade;
