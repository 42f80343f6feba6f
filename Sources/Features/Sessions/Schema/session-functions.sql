-- The views and triggers of lessons.

-- How far each task is. A task is stuck if it cannot go on without a person.
create or replace view gaia.task_stage as
select t.key, t.lesson, t.title, t.priority, j.finished_at is not null as has_ended,
    exists (select from gaia.cancellation c where c.subsystem = 'session' and c.key = t.key) as is_cancelling,
    case when j.state = 'succeeded' then 'done'
        when j.state = 'discarded' then 'failed'
        when j.state = 'cancelled' then 'cancelled'
        when s.reason is not null then 'stuck'
        when j.state = 'running' then 'running'
        else 'waiting' end as stage,
    coalesce(s.reason, case when j.state = 'running' then (select w.name from gaia.worker w where w.id = j.worker)
        else j.errors -> -1 ->> 'message' end, '') as detail
from gaia.task t
join gaia.job j on j.subsystem = 'session' and j.key = t.key
cross join lateral (
    select case j.state
        when 'indeterminate' then 'it may have taken effect; decide with: gaia job resolve'
        when 'running' then (
            select format('%s waits for a person', w.name) from gaia.live_pull_worker w
            where w.id = j.worker and w.status = 'waiting')
        when 'queued' then (select jsonb_object_agg(b.bucket, b.reason) from gaia.stuck_bucket b)
            ->> (select o.bucket from gaia.offer o where o.subsystem = 'session' and o.key = t.key)
        end as reason
    offset 0
) s;

-- A closed lesson refuses new tasks. Those that wait already, or that a session has had, go on.
create or replace function gaia.refuse_closed_lesson() returns trigger
language plpgsql as $$
begin
    if exists (select from gaia.lesson l where l.name = new.lesson and l.closed)
        and exists (select from gaia.job j where j.subsystem = 'session' and j.key = new.key and j.claimed_at is null)
        and not exists (select from gaia.offer o where o.subsystem = 'session' and o.key = new.key) then
        perform gaia.discard_queued('session', new.key, 'lesson.closed',
            format('the lesson ''%s'' is closed; ''gaia lesson open'' opens it again', new.lesson));
    end if;
    return null;
end $$;
create or replace trigger task_lesson after insert or update of lesson on gaia.task
for each row when (new.lesson is not null) execute function gaia.refuse_closed_lesson();

revoke execute on function gaia.refuse_closed_lesson from public;
