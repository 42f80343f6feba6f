-- Null keeps a value. An empty title or teacher removes it.
-- $1 class, $2 title, $3 teacher, $4 threshold, $5 the most alerts, $6 seconds until escalation
update usability.class
set title = nullif(coalesce($2::text, title), ''), teacher = nullif(coalesce($3::text, teacher), ''),
    threshold = coalesce($4::float8, threshold), alerts_max = coalesce($5::int4, alerts_max),
    escalate_after = coalesce(make_interval(secs => $6::int4), escalate_after)
where id = $1
