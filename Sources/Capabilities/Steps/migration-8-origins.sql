-- Which schemas were rolled back, which file has a setting, and who has sent a signal.

alter table gaia.job_type add rolled_back bytea[] not null default '{}';
alter table gaia.setting add file text;
alter table gaia.signal add sender text;
