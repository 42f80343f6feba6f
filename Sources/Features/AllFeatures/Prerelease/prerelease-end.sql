-- The last part of the conversion. It puts the columns into the order of release 0.1.0, and records the new state.

-- PostgreSQL cannot move a column. So we copy each table, with all that belongs to it. That includes your own indexes, triggers, privileges
-- and publications.
do $$
declare
    target record;
    old regclass;
    options text;
    changes text[];
    change text;
    detail text;
begin
    for target in select 'gaia.' || name as relation, name, columns::name[] from (values
        ('backlog', '{subsystem, key, type, subject, priority, must_run_alone, group_name, state, position, turn, since, ready_at,
            is_replaceable, replaced_by, not_before, limit_name, units, worker, epoch, request, taken_at, take_number, roots,
            was_abandoned}'),
        ('backlog_clock', '{subsystem, pass, picked_at, picks, generation, oldest_take, skip_at, token, limits_hash, swept_position,
            checked_group, check_at}'),
        ('bulk_action', '{id, verb, takes_back, filter, includes_cleanup, patch, sender, actor, state, unread, reading, cutoff,
            search_cursor, jobs, types, states, left_alone, examples, longer_subjects, downstream, is_cut, reason, changed, skipped,
            continues, passed, failures, failed_job, waves, wave, has_rows, created_at, changed_at}'),
        ('cron', '{name, expression, zone, type, payload, headers, reply_to, correlation_id, subject, sender, attempts_max, expires_in,
            deadline, backoff, priority, group_name, group_skips, debounce, debounce_max, catch_up, overlap, paused, last_pause, fault,
            next_at, last_at, waits_for, checked_at, retry_at, skipped}'),
        ('job', '{subsystem, key, type, state, attempt, attempts_max, token, worker, epoch, release, crashes, alone, repeatable,
            priority, group_name, group_skips, group_position, debounce, debounce_max, replaced_by, backoff, payload, payload_hash,
            headers, reply_to, correlation_id, subject, traceparent, producer, parent_subsystem, parent_key, parent_created_at,
            is_planned, planned_in, has_own_run, sender, run, is_cleanup, created_at, waits_for, not_before, due_at, expires_at,
            deadline, deadline_at, queued_at, started_at, claimed_at, aged_from, retried_at, finished_at, is_dropped, message_seen_at,
            output, errors, progress, steps, steps_started, step_bytes, steps_begun, revisions, keeps_key, waited_token, resumed_token,
            ends_as, ending_error, ending_drops, ending_since, is_undoing, is_replayed, deferred_token, steps_doubted, undos_doubted,
            is_called, is_child, people, erased, details_removed, outlived, kept_as, kept_from, reviews}'),
        ('memory', '{id, owner, length, type, session, created_at, happened_at, ended_at, replaced_by, updated_at, accessed_at,
            access_count, tags, language, source, metadata, content, content_hash, words}'),
        ('operator_action', '{id, at, actor, verb, target, target_kind, outcome}'),
        ('request', '{sender, id, content, scope, parent, effect, claimed_at, sent_at, begun_at, is_released, binds_others, answer}'),
        ('step', '{subsystem, key, name, number, kind, state, began, steps_before, within, member_of, can_resume, is_stopping, undo,
            is_repeatable, is_in_doubt, keeps_key, is_skipped, is_waived, failures, failed_token, attempts_max, backoff, is_rerun,
            token, awaited_by, is_told, use_number, output, signal, child_subsystem, child_key, started_at, until, finished_at}'),
        ('worker', '{id, name, host, process_id, version, subsystems, unserved, slots, busy, load, rates, not_stopping, epoch, state,
            lease_until, started_at, renewed_at, gone_at, gone_reason, reported_at, doubted_until, are_results_resent, mode, has_lock,
            role, release, types, types_hash, roots}')
        ) wanted (name, columns)
    loop
        old := to_regclass(target.relation);
        continue when old is null;
        if exists (select from pg_policy where polrelid = old) then
            raise dependent_objects_still_exist using detail = format('the table %s has a policy', old);
        end if;
        options := coalesce((select 'with (' || array_to_string(reloptions, ', ') || ')' from pg_class where oid = old), '');
        changes := array(
            select format('alter table %s alter %I set %s', old, attname, setting)
            from pg_attribute left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum), unnest(array[
                case when attnotnull then 'not null' end, 'default ' || pg_get_expr(adbin, adrelid),
                case attcompression when 'l' then 'compression lz4' end]) setting
            where attrelid = old and attnum > 0 and not attisdropped and setting is not null
        ) || array(
            select format('alter sequence %s owned by %s.%I', sequence, old, column_name)
            from unnest(target.columns) column_name, pg_get_serial_sequence(target.relation, column_name) sequence
            where sequence is not null
        ) || array(
            select pg_get_indexdef(indexrelid) from pg_index
            where indrelid = old and not exists (select from pg_constraint where conindid = indexrelid and contype <> 'f')
        ) || array(
            select format('alter table %s add constraint %I %s', conrelid::regclass, conname, pg_get_constraintdef(oid))
            from pg_constraint where old in (conrelid, confrelid) and contype in ('c', 'p', 'u', 'x', 'f') order by contype = 'f'
        ) || array(
            -- The definition of a primary key lacks the options of its index.
            select format('alter index %s set (%s)', oid::regclass, array_to_string(reloptions, ', '))
            from pg_index join pg_class on oid = indexrelid where indrelid = old and reloptions is not null
        ) || array(
            select pg_get_triggerdef(oid) from pg_trigger where tgrelid = old and not tgisinternal
        ) || array(
            select format('grant %s %s on %s to %s', privilege_type, columns, old, coalesce(nullif(grantee, 0)::regrole::text, 'public'))
            from (select relacl, null from pg_class where oid = old
                union all
                select attacl, format('(%I)', attname) from pg_attribute where attrelid = old and not attisdropped) held (acl, columns),
                aclexplode(acl)
        ) || array(
            select format('alter table %s replica identity full', old) from pg_class where oid = old and relreplident = 'f'
        ) || array(
            select format('alter publication %I add table %s', pubname, old)
                || coalesce((select ' (' || string_agg(quote_ident(attname), ', ') || ')'
                    from pg_attribute where attrelid = old and attnum = any (prattrs)), '')
                || coalesce(' where (' || pg_get_expr(prqual, old) || ')', '')
            from pg_publication_rel join pg_publication on pg_publication.oid = prpubid where prrelid = old);

        execute format('create table gaia.prerelease_copy %s as select %s from %s',
            options, (select string_agg(quote_ident(listed), ', ') from unnest(target.columns) listed), old);
        for change in
            select format('alter table %s drop constraint %I', conrelid::regclass, conname) from pg_constraint where confrelid = old
            union all
            select format('alter sequence %s owned by none', sequence)
            from unnest(target.columns) column_name, pg_get_serial_sequence(target.relation, column_name) sequence
            where sequence is not null
            union all
            -- These come from the default privileges, which you may have revoked on the old table.
            select format('revoke all on gaia.prerelease_copy from %s', coalesce(nullif(grantee, 0)::regrole::text, 'public'))
            from pg_class, aclexplode(relacl) where oid = 'gaia.prerelease_copy'::text::regclass and grantee <> relowner
        loop
            execute change;
        end loop;
        execute format('drop table %s', old);
        execute format('alter table gaia.prerelease_copy rename to %I', target.name);
        foreach change in array changes || ('analyze ' || target.relation) loop
            execute change;
        end loop;
    end loop;
exception when dependent_objects_still_exist then
    get stacked diagnostics detail = pg_exception_detail;
    raise exception 'the migration must replace a table that one of your objects uses: %', detail using errcode = 'GA100',
        hint = 'drop yours, run gaia migrate again, and then create it again';
end $$;

-- The schemas now have the tables of version 1, and no functions. The prerelease calls itself 0.1.0 too, so no program with that version
-- can use this database.
insert into gaia.migration (id, name, namespace, version, release, oldest_release, signatures)
select (select max(id) from gaia.migration) + row_number() over (order by min(id)), name, min(namespace), 1, '0.2.0', '0.2.0', '{}'
from gaia.migration group by name;
