-- What retention knows about single jobs. It finds most jobs through gaia.job_batch, and deletes them without a row here.

-- The jobs that retention has met in their batch and had to leave, for example because they had not ended. Lock the job before you change
-- its row.
create table gaia.kept_job (
    subsystem text not null,
    key text not null,
    type text collate "C" not null,
    -- kept_as: which of the type's retention times applies next. kept_from: when that time begins. Null while the job has not ended.
    kept_as text collate "C" not null,
    kept_from timestamptz,
    -- How often retention has kept the job because another job still needed it.
    reviews smallint not null default 0,
    primary key (key, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.02);
create index job_kept on gaia.kept_job (type, kept_as, kept_from) where kept_from is not null;
