-- $1 access token, $2 profile, $3 version, $4 lease in ms
select me.id, me.epoch, array(select gaia.resend_claims(me.id, me.epoch, null)) as jobs
from gaia.register_pull_worker($1, $2::jsonb, $3, $4) me
