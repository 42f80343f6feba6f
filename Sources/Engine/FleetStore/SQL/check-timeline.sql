-- Records a failover, a restore or a restart of the database, if there was one since the last call.
select cause, lost_since, noticed_at from gaia.check_timeline()
