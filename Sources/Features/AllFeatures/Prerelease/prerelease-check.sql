-- Refuses the schemas that call themselves 0.1.0, but have neither the tables of that release nor those of the prerelease.
do $$
declare
    -- Between two migrations of the engine, its last row has no hash.
    is_prerelease constant boolean := (
        select functions_hash = 2849098712290211156 from gaia.migration where name = 'engine' order by id desc limit 1) is true;
    flaw text;
begin
    -- Each table is NAME:COLUMNS:HASH. The hash is that of the names and types of its first COLUMNS columns.
    with known (is_of_prerelease, name, functions_hash, tables) as (
        values
            (true, 'engine', 2849098712290211156, 'backlog:21:a7aad6 backlog_clock:11:30d87d bulk_action:31:7280e7 bulk_job:5:e2a293
                cancellation:6:243177 cause_change:5:309e46 cause_count:4:662143 cron:28:4b0357 cron_job:3:4cfe5f cron_result:10:05e3ca
                cron_skip:5:583fbc dead_letter:4:2322e1 dependency:12:41dbc6 discarded_job:13:a34023 erased_person:2:2ced41
                history:14:3ae243 history_entry:14:b737aa history_sender:3:b97dd2 indeterminate_job:2:c20363 intact:1:52bb7b job:62:c48a60
                job_log:9:fa19ca job_type:7:ab80ac known_limit:4:8079ba lane:9:13c400 leader:8:c48e7f limit_bucket:5:cde757
                limit_closed:3:95de09 limit_permit:8:1c49aa limit_rule:6:34762b limit_wait:5:724b77 lock:8:feafb8 lock_waiter:8:475cca
                migration:9:b2da14 operator_action:6:9dea5d outbox:7:160138 pause:3:9c3dc0 person_field:3:031393 queue:8:19f456
                queue_wait:5:354852 release:3:7be435 request:11:bb465c run_cancellation:9:97ade3 scheduled_job:6:49d9e5 signal:9:a6b921
                step:19:e93491 subject_weight:3:83cc64 subsystem:5:e030ab timeline:10:6b2358 waiter:5:1e1990 wake:5:b26b2d
                worker:26:136021'),
            (true, 'web', -1351964526563461740, 'access_version:2:65fc13 revoked_user:2:6a3fa4 token:8:ddc05c token_secret:9:2f056e
                token_usage:3:26ee81 unfinished_job:6:ac0d14'),
            (true, 'subsystems', -9037814542471169648, ''),
            (true, 'pull-workers', 3498672667349022265, 'pull_hold:10:3d69dc pull_receipt:8:2e58bf pull_subsystem:5:d7ee84
                pull_worker:8:52f40e'),
            (true, 'sessions', -3560012501959982721, 'lesson:3:07dc88 preference:6:feae16 ready_task:12:8a5ed5 session:2:3a33ac
                task:6:9322d2 task_claim:3:048d2b task_cursor:6:f94a3c task_question:8:420938 used_path:3:f2e4aa'),
            (true, 'gateway', -3398109746286034654, 'gateway_check:3:95aace gateway_version:2:fc8be9 instance:11:60ce92 route:7:92bc58'),
            (true, 'memory', 4886202750387871081, 'memory:16:99439a memory_job:4:0f5004 memory_model:6:47160d memory_pending:3:8df59d
                memory_usage:3:59fc76 memory_user:8:734aa3 memory_vector:6:174e28'),
            (true, 'usability', -5262952827158438166, 'alert:19:82463c class:8:43707a cohort:6:9be172 consent:3:a407bf event:14:2e4c8d
                item_title:6:80c595 member:16:8799d3 progress:8:5fae27 rating:8:872333 snapshot:4:fc87d1 upkeep:5:c3d4c8'),
            (false, 'engine', null, 'backlog:24:686ba3 backlog_clock:12:681cea bulk_action:33:c61e20 bulk_job:8:8cd0de
                cancellation:8:072057 cause_change:5:309e46 cause_count:4:662143 cron:30:de1f7b cron_job:3:4cfe5f cron_result:10:05e3ca
                cron_skip:5:583fbc dead_letter:8:bc71e2 decoding:4:861be9 dependency:14:6fdf1d discarded_job:13:a34023
                erased_person:2:2ced41 guarded_job:2:d48f93 history:14:3ae243 history_entry:14:b737aa history_sender:3:b97dd2
                indeterminate_job:3:83f407 intact:1:52bb7b job:82:7760a2 job_log:9:fa19ca job_type:8:534664 known_limit:4:8079ba
                lane:11:b89ce7 leader:9:19ff02 limit_bucket:5:cde757 limit_closed:3:95de09 limit_permit:8:1c49aa limit_rule:6:34762b
                limit_wait:5:724b77 lock:8:feafb8 lock_waiter:8:475cca migration:9:b2da14 missing_output:4:b8e1ae operator_action:7:f695e2
                outbox:8:dfa658 pause:3:9c3dc0 person_field:3:031393 queue:8:19f456 queue_wait:5:354852 release:3:7be435 request:12:8e3238
                role_grant:2:efcbec root:8:434cb6 run_cancellation:12:8a8461 scheduled_job:6:49d9e5 signal:9:a6b921 step:34:6ae130
                subject_weight:3:83cc64 subsystem:6:eb8cee timeline:12:6cb267 type_with_undo:2:5a26a0 uncounted_end:3:cc8bd6
                unpublished:8:be75f0 used_key:3:de0cba vanished:3:37c36e waiter:5:1e1990 wake:5:b26b2d worker:29:a961f6'),
            (false, 'web', null, 'access_version:2:65fc13 revoked_user:2:6a3fa4 token:8:ddc05c token_secret:9:2f056e token_usage:3:26ee81
                unfinished_job:6:ac0d14'),
            (false, 'subsystems', null, 'browser_sign_in:5:2d3f9b'),
            (false, 'pull-workers', null, 'pull_hold:10:3d69dc pull_publication:4:695dcb pull_receipt:8:2e58bf pull_subsystem:9:4e653f
                pull_worker:8:52f40e'),
            (false, 'sessions', null, 'capability:3:cc7bcb lesson:3:07dc88 preference:6:feae16 ready_task:13:75cfc3 session:2:3a33ac
                task:6:9322d2 task_claim:3:048d2b task_cursor:6:f94a3c task_question:8:420938 used_path:3:f2e4aa'),
            (false, 'gateway', null, 'gateway_check:3:95aace gateway_version:2:fc8be9 instance:11:60ce92 route:7:92bc58'),
            (false, 'memory', null, 'memory:19:a2ed17 memory_job:4:0f5004 memory_model:6:ea960f memory_pending:3:2f957e
                memory_usage:3:59fc76 memory_user:8:734aa3 memory_vector:6:e54664'),
            (false, 'usability', null, 'alert:19:82463c class:8:43707a cohort:6:9be172 consent:3:a407bf event:14:2e4c8d event_id:3:592a08
                item_title:6:80c595 member:16:8799d3 progress:8:5fae27 rating:8:872333 snapshot:4:fc87d1 upkeep:5:c3d4c8')
    ), stored as (
        select name, min(namespace) as namespace, max(version) as version, (array_agg(functions_hash order by id desc))[1] as functions_hash
        from gaia.migration group by name having every(release = '0.1.0')
    )
    select format('the schema ''%s'' calls itself 0.1.0, but %s', name, reason) into flaw
    from stored left join (select * from known where is_of_prerelease = is_prerelease) expected using (name), lateral (
        select 'that release has no such schema' where expected.tables is null
        union all
        select format('it has the version %s', version) where version <> 1
        union all
        -- The functions tell what the stored values mean.
        select 'its functions are not those of its engine'
        where is_prerelease and stored.functions_hash is distinct from expected.functions_hash
        union all
        select format('its table %s.%s is not that of the release', stored.namespace, part[1])
        from regexp_matches(expected.tables, '(\w+):(\d+):(\w+)', 'g') part, lateral (
            select array_agg(attname || ' ' || typname order by attnum) as columns
            from pg_attribute join pg_type on pg_type.oid = atttypid
            where attrelid = to_regclass(stored.namespace || '.' || part[1]) and attnum > 0 and not attisdropped) found
        where left(encode(sha256(convert_to(array_to_string(columns[:part[2]::integer], ','), 'UTF8')), 'hex'), 6) is distinct from part[3]
            -- The conversion would not keep a column that it does not know.
            or is_prerelease and cardinality(columns) > part[2]::integer
    ) flaws (reason)
    order by name <> 'engine', name
    limit 1;
    if flaw is not null then
        raise exception '%', flaw using errcode = 'GA100', hint =
            'a development build has made it, and of those only commit cd6d4786 can be migrated. Nothing was changed. Let that build '
            'finish its jobs, and give this program a new database';
    end if;
end $$;
