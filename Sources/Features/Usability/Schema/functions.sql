-- The rules of the schema usability: consent, alerts, periodic work and retention.

-- One wrong first answer is no struggle, unless at least three learners and half of all have given one.
create or replace view usability.heat as
select class, lesson, item, count(*) as learners,
    case when count(*) filter (where is_wrong) >= greatest(3, count(*) / 2.0) then count(*) filter (where has_struggled or is_wrong)
        else count(*) filter (where has_struggled) end as struggled,
    min(at) as first_at
from usability.progress
group by class, lesson, item;

create or replace function usability.is_fleet_slow() returns boolean language sql stable
return coalesce((select review_due_at < now() - interval '15 seconds' from usability.upkeep), false);

-- The state of each learner, as teachers see it. A struggle can outlast its signals, and then its alert has the reason.
create or replace view usability.learner_state as
select class, learner, m.name, m.lesson, m.item,
    case when m.state in ('working', 'some_trouble') and (select usability.is_fleet_slow()) then 'system_slow' else m.state end as state,
    m.since, m.score, coalesce(m.reason, a.reasons #>> '{0,text}') as reason, m.active_at, m.helped_at, m.state <> 'away' as is_present,
    case when a.state in ('queued', 'acknowledged') then a.state when a.has_asked then 'asked' when a.is_stuck then 'stuck'
        when a.state is not null then 'open' end as card
from usability.member m
left join (select * from usability.alert where closed_at is null) a using (class, learner);

create or replace view usability.struggling as
select m.class, c.teacher, m.learner, m.name, m.lesson, m.item, m.since, m.score, m.reason, m.helped_at, a.id as alert,
    a.state as alert_state
from usability.member m
join usability.class c on c.id = m.class
left join usability.alert a on a.class = m.class and a.learner = m.learner and a.closed_at is null
where m.state = 'struggling';

-- What a teacher reads for an item: the title that this learner saw, or else the one that most of the class saw, or else its id.
-- A text that is stored must not be another learner's, or it would outlast their erasure.
create or replace function usability.question(class text, lesson text, item text, learner text default null, is_stored bool default false)
returns text language plpgsql stable as $$
begin
    return coalesce(
        (select t.title from usability.item_title t where (t.class, t.lesson, t.item, t.learner) = ($1, $2, $3, $4)),
        (select mode() within group (order by t.title) from usability.item_title t
            where (t.class, t.lesson, t.item) = ($1, $2, $3) and not is_stored),
        case when $3 ~ '^[0-9]' then 'Question ' || $3 else $3 end);
end
$$;

-- Whoever stores data about learners takes this lock first, in shared mode. So no data is stored after a refusal has committed.
create or replace function usability.lock_consent(is_shared boolean) returns void language sql as $$
    select case when is_shared then pg_advisory_xact_lock_shared(x'47414955'::int, 1) else pg_advisory_xact_lock(x'47414955'::int, 1) end
$$;

-- Alerts change rarely, so one lock for all is enough. It keeps a teacher's count exact, and the events in order.
create or replace function usability.lock_alerts() returns void language sql as $$ select pg_advisory_xact_lock(x'47414955'::int, 2) $$;

-- Each change of state is an event. It does not name the learner, because nothing can be deleted from the broker's stream.
create or replace function usability.publish_alert() returns trigger language plpgsql as $$
begin
    insert into gaia.outbox (topic, type, subject, data)
    values (
        format('class.%s.alert.%s', new.class, new.state), 'alert.' || new.state, new.class,
        jsonb_build_object('alert', new.id, 'class', new.class, 'state', new.state));
    return null;
end
$$;

create or replace trigger publish after update of state on usability.alert
for each row when (old.state <> new.state) execute function usability.publish_alert();

-- Opens queued alerts in these classes and in the other classes of their teachers, as far as there is room. Learners who had no help
-- in the last hour come first, then the highest score. A learner who has asked needs no room. One who is stuck takes the place of one who
-- is not, or is no longer.
create or replace function usability.open_alerts(classes text[]) returns void language plpgsql as $$
declare
    owner record;
    urgent bigint[];
begin
    perform usability.lock_alerts();
    for owner in
        select distinct c.teacher, coalesce(t.classes, array[c.id]) as classes, t.alerts_max
        from usability.class c
        cross join lateral (
            select array_agg(id order by id) as classes, min(alerts_max) as alerts_max
            from usability.class where teacher = c.teacher) t
        where c.id = any (open_alerts.classes)
    loop
        update usability.alert set state = 'open', opened_at = now()
        where class = any (owner.classes) and closed_at is null and state = 'queued' and has_asked;
        urgent := array(
            select a.id
            from usability.alert a
            join usability.member m using (class, learner)
            where a.class = any (owner.classes) and a.closed_at is null and a.state <> 'acknowledged' and not a.has_asked
            order by not a.is_stuck, (a.is_stuck and a.reasons #>> '{0,text}' = m.reason) is not true, a.state = 'queued',
                (m.helped_at > now() - interval '1 hour') is true, m.score desc, a.id
            limit case when owner.teacher is not null then owner.alerts_max end);
        update usability.alert set state = 'open', opened_at = now() where id = any (urgent) and state = 'queued' and is_stuck;
        if found then
            update usability.alert set state = 'queued'
            where class = any (owner.classes) and closed_at is null and state in ('open', 'escalated') and not has_asked
              and id <> all (urgent);
        end if;
        update usability.alert set state = 'open', opened_at = now()
        where id = any (array(
            select id from usability.alert where id = any (urgent) and state = 'queued' order by array_position(urgent, id)
            limit case when owner.teacher is not null then greatest(0, owner.alerts_max - (
                select count(*) from usability.alert
                where class = any (owner.classes) and closed_at is null and state in ('open', 'escalated'))) end));
        if owner.teacher is null then
            update usability.alert set state = 'escalated'
            where class = any (owner.classes) and closed_at is null and state = 'open';
        end if;
    end loop;
end
$$;

-- Adds the details of the events to the detector's reasons: [{signal, text, strength, events: [{at (milliseconds since 1970), kind}]}].
create or replace function usability.with_events(class text, learner text, reasons jsonb) returns jsonb
language plpgsql stable set timezone = 'UTC' as $$
#variable_conflict use_column
begin
    return (
        select jsonb_agg(jsonb_set(r.reason, '{events}', (
            select coalesce(jsonb_agg(jsonb_strip_nulls(to_jsonb(e)) order by e.at), '[]')
            from (select at, kind, count(*) from jsonb_to_recordset(r.reason -> 'events') as (at int8, kind text) group by 1, 2) w
            cross join lateral (
                select id, at, kind, item, answer, target, duration_ms, usability.question($1, lesson, item, $2, is_stored => true)
                from usability.event
                where learner = $2 and class = $1 and kind = w.kind
                  and at = timestamptz 'epoch' + w.at * interval '1 millisecond'
                limit w.count) e)) order by r.place)
        from jsonb_array_elements($3) with ordinality as r (reason, place));
end
$$;

-- The score that the next alert of a class needs. A hard lesson would spend an hour's budget in its first minutes, so each quarter of an
-- hour has a quarter of it. A small budget has longer periods: 0.5 is one alert in two hours. The score is the class's threshold until
-- half of the period's alerts are used, and then rises towards 0.95. With nothing left, no score reaches it.
--
-- With if_stuck, it is the strength that the signal "stuck" needs. Then only alerts about stuck learners count, and 0.95 is enough until
-- they are three times the period's share: a broken app makes everybody look stuck. To make up for the excess, they count twice against
-- the others.
create or replace function usability.alert_threshold(class_id text, if_stuck boolean default false) returns double precision
language plpgsql stable as $$
begin
    return (
        select case when used < 1 then c.threshold + (0.95 - c.threshold) * greatest(0, 2 * used - 1)
            when if_stuck and used < 3 then 0.95 else 'infinity' end
        from usability.class c
        cross join lateral (
            select (count(*) + count(*) filter (where is_stuck and not if_stuck)) / ceil(c.budget / 4) as used from usability.alert
            where class = c.id and uses_budget and (is_stuck or not if_stuck)
              and created_at > now() - ceil(c.budget / 4) / c.budget * interval '1 hour') a
        where c.id = class_id);
end
$$;

-- Creates the alert of an episode, if the budget allows it. Otherwise the episode can get it later. The caller has locked and updated
-- the member.
create or replace function usability.raise_alert(class text, learner text, reasons jsonb) returns void language plpgsql as $$
#variable_conflict use_column
declare
    is_guess constant boolean := not $3 @> '[{"signal": "help_request"}]';
    stuck constant double precision := case when $3 #>> '{0,signal}' = 'stuck' then $3 #>> '{0,strength}' else '0' end;
begin
    perform usability.lock_alerts();
    update usability.member set has_alert = false
    where class = $1 and learner = $2 and is_guess and score < (select usability.alert_threshold($1))
      and stuck < (select usability.alert_threshold($1, if_stuck => true));
    if found then
        return;
    end if;

    update usability.alert set state = 'ended', closed_at = now(), outcome = 'struggled_again'
    where class = $1 and learner = $2 and closed_at is null;

    insert into usability.alert (class, learner, lesson, item, score, reasons, uses_budget)
    select class, learner, lesson, item, score, usability.with_events($1, $2, $3), is_guess
    from usability.member
    where class = $1 and learner = $2;
end
$$;

-- Gives the alert of an episode new reasons: stronger ones, a request for help, or that the learner is stuck.
create or replace function usability.update_alert(class text, learner text, reasons jsonb) returns void language sql as $$
    select usability.lock_alerts();

    update usability.alert a set score = m.score, lesson = m.lesson, item = m.item, reasons = usability.with_events($1, $2, $3)
    from usability.member m
    where m.class = $1 and m.learner = $2 and a.class = $1 and a.learner = $2 and a.closed_at is null
      and (a.score < m.score or $3 #>> '{0,signal}' in ('help_request', 'stuck'))
$$;

-- Ends the alert of an episode that is over. One that a teacher has acknowledged stays, so that the teacher can note what was done.
create or replace function usability.end_alert(class text, learner text, outcome text) returns void language sql as $$
    select usability.lock_alerts();

    update usability.alert set state = 'ended', closed_at = now(), outcome = $3
    where class = $1 and learner = $2 and closed_at is null and state <> 'acknowledged'
$$;

-- Takes back 'helped' or 'false_alarm', with its note and its effects on the learner. The alert returns unless its episode is over by
-- now. The caller has locked the member and the alerts.
create or replace function usability.undo_answer(was usability.alert) returns void language plpgsql as $$
declare
    reopens constant boolean := was.before_answer ->> 'state' <> 'ended' and was.closed_at > now() - interval '10 minutes'
        and not exists (select from usability.alert where learner = was.learner and class = was.class and id > was.id)
        and (select state <> 'away' from usability.member where class = was.class and learner = was.learner);
begin
    update usability.alert
    set state = case when reopens then before_answer ->> 'state' else 'ended' end, closed_at = case when not reopens then closed_at end,
        outcome = case when not reopens then coalesce(outcome, 'unknown') end, teacher = before_answer ->> 'teacher',
        intervention = null, before_answer = null
    where id = was.id;
    update usability.member m
    set (helped_at, threshold_raise) = (
        select max(closed_at) filter (where state = 'helped'),
            least(m.threshold_raise, 0.05 * count(*) filter (where state = 'false_alarm' and not has_asked))
        from usability.alert where learner = was.learner and class = was.class)
    where class = was.class and learner = was.learner;
    update usability.member m
    set (has_alert, ended_at, cleared_at, score, reason, state, since) = (
        select has_alert, ended_at, cleared_at, score, reason, state, since from jsonb_populate_record(m, was.before_answer -> 'member'))
    where class = was.class and learner = was.learner and reopens;
end
$$;

-- A teacher's answer: 'acknowledged', 'helped', 'false_alarm' or 'undo'. Returns false if the alert does not exist or is past that state.
create or replace function usability.answer_alert(alert_id bigint, answer text, actor text, note text default null) returns boolean
language plpgsql as $$
declare
    was usability.alert;
begin
    if answer is null or answer not in ('acknowledged', 'helped', 'false_alarm', 'undo') then
        raise exception 'the answer must be acknowledged, helped, false_alarm or undo' using errcode = 'invalid_parameter_value';
    end if;
    perform from usability.member m join usability.alert a using (class, learner) where a.id = alert_id for no key update of m;
    perform usability.lock_alerts();
    select * into was from usability.alert where id = alert_id;
    if not found or was.state = answer or (was.state in ('helped', 'false_alarm')) <> (answer = 'undo')
        or (was.state, answer) = ('ended', 'acknowledged')
    then
        return false;
    end if;
    if answer = 'undo' then
        perform usability.undo_answer(was);
    elsif answer = 'acknowledged' then
        update usability.alert set state = answer, acknowledged_at = now(), teacher = actor where id = alert_id;
    else
        update usability.alert
        set state = answer, closed_at = coalesce(closed_at, now()), teacher = actor, intervention = nullif(note, ''),
            before_answer = jsonb_build_object('state', state, 'teacher', teacher, 'member', (
                select to_jsonb(m) from (
                    select has_alert, ended_at, cleared_at, score, reason, state, since from usability.member
                    where class = was.class and learner = was.learner) m))
        where id = alert_id;
        update usability.member
        set helped_at = case when answer = 'helped' then greatest(helped_at, coalesce(was.closed_at, now())) else helped_at end,
            threshold_raise = least(0.2, threshold_raise + case when answer = 'false_alarm' and not was.has_asked then 0.05 else 0 end)
        where class = was.class and learner = was.learner;
        -- Closing an alert ends its episode. A late note on an old alert must not end a newer one.
        update usability.member
        set has_alert = false, ended_at = now(), cleared_at = greatest(now(), active_at), score = 0, reason = null,
            state = 'working', since = now()
        where class = was.class and learner = was.learner and was.closed_at is null and state in ('struggling', 'some_trouble');
    end if;
    perform usability.open_alerts(array[was.class]);
    return true;
end
$$;

-- Escalates alerts that nobody has acknowledged in time, ends forgotten ones, and finds out whether help has worked.
create or replace function usability.follow_up() returns void language sql as $$
    select usability.lock_alerts();

    update usability.alert a set state = 'escalated'
    where a.closed_at is null and a.state = 'open'
      and a.opened_at + (select escalate_after from usability.class where id = a.class) <= now();

    update usability.alert a set state = 'ended', closed_at = now(), outcome = 'unknown'
    where a.closed_at is null and a.acknowledged_at < now() - interval '30 minutes'
      and not (select has_alert from usability.member where class = a.class and learner = a.learner);

    update usability.alert a set outcome = case
        when exists (
            select from usability.alert n
            where n.learner = a.learner and n.class = a.class and n.id > a.id and n.created_at <= a.closed_at + interval '5 minutes')
            then 'struggled_again'
        when exists (
            select from usability.event e
            where e.learner = a.learner and e.class = a.class and e.kind = 'correct'
              and e.at between a.created_at and a.closed_at + interval '5 minutes')
            then 'recovered'
        else 'unknown' end
    where a.state = 'helped' and a.outcome is null and a.closed_at <= now() - interval '5 minutes';

    select usability.open_alerts(array(select distinct class from usability.alert where closed_at is null and state = 'queued'))
$$;

-- Stores a snapshot of each class in which somebody is present, and notes whether the class works.
create or replace function usability.take_snapshots() returns void language sql as $$
    with present as (
        select class,
            jsonb_object_agg(learner, jsonb_strip_nulls(jsonb_build_object(
                'state', state, 'lesson', lesson, 'item', item, 'card', card, 'score', score,
                'reason', case when state <> 'working' then reason end
            ))) as learners,
            array_agg(distinct lesson) as lessons,
            2 * count(*) filter (where active_at > now() - interval '1 minute' or state = 'finished') >= count(*) as is_working
        from usability.learner_state
        -- Without workers, nobody is ever marked as away.
        where is_present and active_at > now() - interval '1 hour'
        group by class
    ), working as (
        update usability.class c set working_since = case when p.is_working then now() end
        from present p
        where c.id = p.class and p.is_working = (c.working_since is null)
    )
    insert into usability.snapshot (class, at, learners, heat)
    select p.class, now(), p.learners, (
        select coalesce(jsonb_agg(h), '[]')
        from (
            select lesson, item, learners, struggled from usability.heat
            where class = p.class and lesson = any (p.lessons)
            order by struggled desc, first_at limit 100) h)
    from present p
$$;

-- The leading dispatcher calls this. Returns the milliseconds until the next call. A fleet without classes gets no jobs from it.
create or replace function usability.tick() returns integer language plpgsql as $$
declare
    period constant interval := '10 seconds';
    upkeep usability.upkeep;
begin
    if not exists (select from usability.class) then
        return 10000;
    end if;
    perform usability.lock_consent(true);
    select * into upkeep from usability.upkeep for update;
    if now() between upkeep.ticked_at and upkeep.ticked_at + period then
        return ceil(1000 * extract(epoch from upkeep.ticked_at + period - now()));
    end if;
    update usability.upkeep set ticked_at = now();
    perform usability.take_snapshots();
    if (exists (select from usability.member where state <> 'away') or upkeep.pruned_at < now() - interval '1 hour')
        and not exists (select from gaia.job where subsystem = 'usability' and key = upkeep.review_key and finished_at is null)
    then
        update usability.upkeep set review_key = 'review-' || gen_random_uuid(), review_due_at = coalesce(review_due_at, now())
        returning * into upkeep;
        perform gaia.enqueue_known(
            'usability.review.v1', jsonb_build_object('at', now()), upkeep.review_key, options => '{"backoff": "fixed 10s"}');
    end if;
    -- An application can keep usability.lock_alerts in an open transaction. Then this is left to the next tick.
    if pg_try_advisory_xact_lock(x'47414955'::int, 2) then
        perform usability.follow_up();
    end if;
    return greatest(0, ceil(1000 * extract(epoch from now() + period - clock_timestamp())));
end
$$;

-- Workers cannot create or drop tables, so these two functions run as the owner of the schema.

-- Creates the partitions for these times. Attaching a table blocks neither readers nor writers.
create or replace function usability.add_partitions(times timestamptz[]) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp set timezone = 'UTC' as $$
declare
    day pg_catalog.timestamptz;
    name pg_catalog.text;
begin
    lock table only usability.event in share update exclusive mode;
    for day in select distinct date_trunc('day', at) from unnest(times) at loop
        name := 'event_' || to_char(day, 'YYYYMMDD');
        continue when exists (select from pg_tables where schemaname = 'usability' and tablename = name);
        execute format('create table usability.%I (like usability.event including all)', name);
        execute format(
            'alter table usability.event attach partition usability.%I for values from (%L) to (%L)',
            name, day, day + interval '1 day');
    end loop;
end
$$;

-- Drops the days that ended before this time. Writers queue up behind the lock for that, so it waits only briefly. Returns false if a
-- long query or a backup is in the way.
create or replace function usability.drop_events(before timestamptz) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp set timezone = 'UTC' set lock_timeout = '200ms' as $$
declare
    name pg_catalog.text;
begin
    if (select relkind from pg_class where oid = 'usability.event'::regclass) <> 'p' then
        execute format('select %s.drop_chunks(''usability.event'', older_than => $1)', usability.timescale()) using before;
    end if;
    for name in
        select tablename from pg_tables
        where schemaname = 'usability' and tablename ~ '^event_[0-9]{8}$' and tablename < 'event_' || to_char(before, 'YYYYMMDD')
    loop
        execute format('drop table if exists usability.%I', name);
    end loop;
    return true;
exception when lock_not_available then
    return false;
end
$$;

-- Deletes some old rows of the other tables. Returns false if there may be more.
create or replace function usability.prune(before timestamptz, snapshots_before timestamptz) returns boolean language plpgsql as $$
declare
    rows_max constant integer := 10000;
    old record;
    deleted integer;
begin
    -- Members come last: usability.forget finds the other rows through them.
    for old in values
        ('snapshot', 'at', greatest(before, snapshots_before)), ('progress', 'at', before), ('rating', 'at', before),
        ('alert', 'closed_at', before), ('cohort', 'at', before),
        ('item_title', 'at', before),
        -- An event that is older than 7 days is rejected, so its id is no longer needed.
        ('event_id', 'at', now() - interval '8 days'), ('member', 'greatest(active_at, since)', before - interval '8 days')
    loop
        execute format(
            'delete from usability.%1$I where ctid = any (array(
                select ctid from usability.%1$I where %2$s < $1 limit $2 for update skip locked))', old.column1, old.column2)
        using old.column3, rows_max;
        get diagnostics deleted = row_count;
        if deleted = rows_max then
            return false;
        end if;
    end loop;
    return true;
end
$$;

-- Allows or refuses to store data about a learner. Commit a refusal at once: until then, no events of any learner are stored. Consent
-- also lifts an erasure, or the learner's jobs would still be cancelled.
create or replace function usability.set_consent(learner text, is_granted boolean) returns void language sql as $$
    select usability.lock_consent(false);

    insert into usability.consent (learner_hash, is_granted) values (gaia.text_hash($1), $2)
    on conflict (learner_hash) do update set is_granted = $2, at = now();

    delete from gaia.erased_person where hash = gaia.text_hash($1) and $2;

    update usability.member set state = 'away', since = now(), has_alert = false where learner = $1 and not $2;

    select usability.lock_alerts();

    update usability.alert set state = 'ended', closed_at = now(), outcome = 'left' where learner = $1 and closed_at is null and not $2
$$;

select gaia.declare_people('usability.record.v1', 'learner', list => 'events'), gaia.declare_people('usability.rate.v1', 'learner');

-- Deletes some of the data about a learner who has refused consent. Returns what and how many; no row if nothing is left.
create or replace function usability.forget(learner_id text, rows_max integer) returns table (what text, deleted bigint)
language plpgsql as $$
declare
    classes constant text[] := array(select class from usability.member where learner = learner_id);
    places tid[];
begin
    if not exists (select from usability.consent where learner_hash = gaia.text_hash(learner_id) and not is_granted) then
        raise exception 'the learner has not refused consent' using hint = 'first commit usability.set_consent(LEARNER, false)';
    end if;
    delete from usability.event
    where learner = learner_id and at <= (
        select max(at) from (select at from usability.event where learner = learner_id order by at limit rows_max) oldest);
    get diagnostics deleted = row_count;
    return query select 'events', deleted where deleted > 0;
    if found then
        return;
    end if;
    delete from usability.event_id
    where ctid = any (array(select ctid from usability.event_id where learner = learner_id limit rows_max));
    get diagnostics deleted = row_count;
    return query select 'ids of events', deleted where deleted > 0;
    if found then
        return;
    end if;
    -- The rows are locked in a statement of their own. Otherwise the update would skip those that another erasure has just changed.
    places := array(
        select ctid from usability.snapshot where class = any (classes) and learners ? learner_id
        order by class, at limit rows_max for no key update);
    update usability.snapshot set learners = learners - learner_id where ctid = any (places);
    get diagnostics deleted = row_count;
    return query select 'entries in snapshots', deleted where deleted > 0;
    if found then
        return;
    end if;
    -- Members come last, because the snapshots are found through them.
    return query
    with ratings as (delete from usability.rating where learner = learner_id returning 1),
        items as (delete from usability.progress where class = any (classes) and learner = learner_id returning 1),
        alerts as (select from usability.alert where learner = learner_id),
        members as (delete from usability.member where learner = learner_id returning 1)
    select 'ratings', count(*) from ratings having count(*) > 0
    union all select 'entries in heat maps', count(*) from items having count(*) > 0
    union all select 'alerts', count(*) from alerts having count(*) > 0
    union all select 'memberships of classes', count(*) from members having count(*) > 0;
end
$$;

-- `UsabilityFeature.internalTypes` has this rule for tokens.
insert into gaia.guarded_job (scope, is_internal) values ('usability.review.v1', true)
on conflict (scope) do update set is_internal = excluded.is_internal;

-- Adds new members, and before that their classes. For "offset 0", see `SQL.membersLock`.
create or replace function usability.add_members(classes text[], learners text[], assumes_consent boolean) returns void
language plpgsql as $$
declare
    missing record;
begin
    select array_agg(class) as classes, array_agg(learner) as learners into missing
    from unnest(classes, learners) as given (class, learner)
    where not exists (select from usability.member where class = given.class and learner = given.learner offset 0);
    if missing.classes is null then
        return;
    end if;
    insert into usability.class (id)
    select distinct given.id from unnest(missing.classes) as given (id)
    where not exists (select from usability.class where id = given.id offset 0)
    order by 1
    on conflict do nothing;
    insert into usability.member (class, learner)
    select * from unnest(missing.classes, missing.learners) as given (class, learner)
    where coalesce((select is_granted from usability.consent where learner_hash = gaia.text_hash(given.learner)), assumes_consent)
    order by 1, 2
    on conflict do nothing;
end $$;

-- The beginning of the JSON value with which a text starts, without quotes. It stops at a comma or a brace.
create or replace function usability.leading_value(rest text) returns text language sql immutable
return btrim(split_part(split_part(left(rest, 104), ',', 1), '}', 1), ' "');

-- The same for each member with this name, anywhere in a payload. We search the text, because that takes a time in proportion to its
-- length whatever it contains, and because jsonb refuses "\u0000".
create or replace function usability.members_named(payload text, name text) returns setof text language sql immutable as $$
    select usability.leading_value(part) from string_to_table(payload, '"' || name || '":') with ordinality as parts (part, number)
    where number > 1
$$;

-- Decides in which order waiting batches are stored, so that an alert does not wait for other classes. The lanes of the backlog
-- share the workers' slots, so a class that sends little goes next, however much the others have sent.
--
--   the batch                                its lane               its priority
--   has the events of one class              class CLASS            0
--   has the events of several classes        app APP                0
--   has a request for help                   a second such lane     0
--   has no event of the last five minutes    as in the first two    -2, because it tells little about who struggles now
--
-- A review has the priority -1. It must not take learners for silent whose events still wait. A job keeps a subject or a priority of its
-- own. This runs while the backlog is locked, and before a worker has checked the events. So it must be quick for any payload.
create or replace function usability.choose_lane() returns trigger language plpgsql as $$
declare
    batch pg_catalog.text;
    first_class pg_catalog.text;
    lane pg_catalog.text;
    is_recent boolean;
begin
    if new.type = 'usability.review.v1' then
        new.priority := coalesce(nullif(new.priority, 0), -1);
        return new;
    end if;
    -- The `||` decompresses a large payload once.
    batch := (select payload || '' from gaia.job where subsystem = new.subsystem and key = new.key);
    first_class := usability.leading_value(split_part(batch, '"class":', 2));
    lane := case when exists (select from usability.members_named(batch, 'class') class where class <> first_class)
        then 'app ' || usability.leading_value(split_part(batch, '"app":', 2)) else 'class ' || nullif(first_class, '') end;
    begin
        is_recent := exists (select from usability.members_named(batch, 'at') at where at::timestamptz > now() - interval '5 minutes');
    exception when data_exception then
        -- The worker rejects that event, and says why.
        is_recent := true;
    end;
    if is_recent and batch ~ '"kind": ?"help"' then
        lane := lane || ', help';
    end if;
    new.subject := coalesce(nullif(new.subject, ''), lane, '');
    new.priority := coalesce(nullif(new.priority, 0), case when is_recent then 0 else -2 end);
    return new;
end $$;
create or replace trigger usability_lane before insert on gaia.backlog
for each row when (new.type in ('usability.record.v1', 'usability.review.v1')) execute function usability.choose_lane();
