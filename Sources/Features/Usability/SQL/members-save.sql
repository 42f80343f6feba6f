-- Updates members that the caller has locked. As an upsert, it always uses the primary key.
-- $1 to $13: one array for each column, $14 whether the learner struggles with the item
with saved as (
    insert into usability.member (
        class, learner, name, lesson, item, active_at, history, state, since, score, reason, has_alert, ended_at)
    select * from unnest(
        $1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::timestamptz[], $7::bytea[], $8::text[], $9::timestamptz[],
        $10::float8[], $11::text[], $12::bool[], $13::timestamptz[])
    on conflict (class, learner) do update
    set name = excluded.name, lesson = excluded.lesson, item = excluded.item, active_at = excluded.active_at,
        history = excluded.history, state = excluded.state, since = excluded.since, score = excluded.score,
        reason = excluded.reason, has_alert = excluded.has_alert, ended_at = excluded.ended_at
)
insert into usability.progress as p (class, lesson, item, learner, has_struggled)
select * from unnest($1, $4, $5, $2, $14::bool[]) as m (class, lesson, item, learner, struggles) where struggles
on conflict (class, lesson, item, learner) do update set has_struggled = true where not p.has_struggled
