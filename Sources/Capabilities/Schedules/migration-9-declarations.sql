-- Which workers have declared a schedule.

alter table gaia.cron add declared_by bigint[];
