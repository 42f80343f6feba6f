-- Reads what `DemandSample` needs, and keeps the last measurement of each queue.

-- name: demandSample :optional
-- null: types_room, stored_since, waiting_since, reported_at, queue_since, queue_fell_at
-- Returns no row if the subsystem's jobs wait in a broker that does not answer. Each count stops at @count_max.
select now() as now, gaia.uses_backlog(target.name) as uses_backlog, room,
    (select sum(gaia.start_room(target.name, name, null, has_limits)) from gaia.job_type
        where split_part(name, '.', 1) = target.name) as types_room,
    stored.jobs as stored, stored.since as stored_since, (select count(*) from gaia.taken_jobs(target.name, @count_max::int4)) as taken,
    pushed.busy, pushed.waiting, pushed.waiting_since, pushed.reported_at,
    pushed.workers + remote.workers as workers, pushed.slots + remote.slots as slots,
    last.since as queue_since, coalesce(last.messages, 0) as queue_messages, coalesce(last.held, 0) as queue_held,
    last.fell_at as queue_fell_at
from gaia.subsystem target left join gaia.queue_wait last on last.subsystem = target.name, gaia.has_limits(target.name) has_limits,
    least(@count_max::int4, gaia.start_room(target.name, null, null, has_limits)) room,
    gaia.backlog_demand(target, has_limits, room) stored, (
    -- A worker's report on a subsystem also counts slots as busy that are only reserved for a pick. So we cap it at `worker.busy`.
    select coalesce(sum(least(coalesce((report -> 'busy')::int8, 0), worker.busy)), 0)::int8 as busy,
        coalesce(sum((report -> 'waiting')::int8), 0)::int8 as waiting,
        now() - gaia.from_ms(max((report -> 'waited_ms')::int8)) as waiting_since,
        min(case when report is null then '-infinity' else renewed_at end) as reported_at,
        count(*) as workers, coalesce(sum((report -> 'slots')::int8), 0)::int8 as slots
    from gaia.worker, jsonb_extract_path(worker.load, @subsystem::text) report
    where state <> 'gone' and mode = 'push' and @subsystem = any (subsystems)
) pushed, (
    select count(*) as workers, coalesce(sum(slots), 0)::int8 as slots from gaia.remote_load where subsystem = @subsystem
) remote
where target.name = @subsystem and (@has_broker::bool or gaia.uses_backlog(target.name));

-- name: queueWaitSet :count
-- null: @fell_at
insert into gaia.queue_wait (subsystem, since, messages, held, fell_at) values (@subsystem, @since, @messages, @held, @fell_at)
on conflict (subsystem) do update
set since = excluded.since, messages = excluded.messages, held = excluded.held, fell_at = excluded.fell_at;

-- name: queueWaitRemove :count
delete from gaia.queue_wait where subsystem = @subsystem;
