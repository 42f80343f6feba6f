-- The history of jobs.
--
--   successes, waits and run times ── added up by each process ── SQL.addHistory ──┐
--   all other outcomes ── a trigger, in the transaction that writes them ──────────┴─▶ gaia.history_entry ── leader ─▶ gaia.history
--
-- So a job that succeeds writes nothing for its history, and a process that is killed loses no failure.

create or replace function gaia.add_buckets(these bigint[], those bigint[]) returns bigint[]
language plpgsql immutable strict as $$
begin
    return array(select sum(b >> 8)::bigint << 8 | (b & 255) from unnest(these || those) b group by b & 255);
end $$;
create or replace aggregate gaia.sum_buckets(bigint[]) (sfunc = gaia.add_buckets, stype = bigint[]);

-- The entries that pages add to gaia.history, so that they need not wait for the leader. The limit is in `SQL.historyClock` too.
create or replace view gaia.history_pending as select * from gaia.history_entry order by id desc limit 10000;

-- Counts a job that has reached this state.
create or replace function gaia.count_outcome(the_type text, state text) returns void
language plpgsql as $$
begin
    insert into gaia.history_entry (type, succeeded, retried, discarded, cancelled, indeterminate)
    values (
        left(the_type, 120), (state = 'succeeded')::integer, (state = 'retrying')::integer, (state = 'discarded')::integer,
        (state = 'cancelled')::integer, (state = 'indeterminate')::integer);
end $$;

-- A subsystem keeps its latest 200 releases.
create or replace function gaia.note_release() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    insert into gaia.release (subsystem, name) select distinct s, left(new.release, 200) from unnest(new.subsystems) s
    order by s on conflict do nothing;
    if found then
        delete from gaia.release
        where ctid = any (array(
            select r.ctid from unnest(new.subsystems) s, lateral (
                select ctid from gaia.release where subsystem = s order by at desc offset 200) r));
    end if;
    return null;
end $$;
create or replace trigger worker_release after insert or update of release on gaia.worker
for each row when (new.release is not null) execute function gaia.note_release();

revoke execute on function gaia.count_outcome, gaia.note_release from public;
