-- The notes and questions of tasks, and what pull workers and lessons read about a task.

-- What a claim, a renewal and the list of sessions say about a task.
create or replace function gaia.task_details(the_key text) returns jsonb
language plpgsql stable as $$
begin
    return (
        select jsonb_build_object('title', title, 'lesson', lesson, 'notes', notes,
            'paths', array(select coalesce(nullif(btrim(path, '/'), ''), '.') from unnest(paths) path order by 1),
            'questions', array(
                select jsonb_build_object('number', number, 'state', state, 'session', session, 'question', question, 'answer', answer)
                from gaia.task_question where key = the_key order by number))
        from gaia.task where key = the_key);
end $$;

-- Adds a note to a task, unless it repeats the last one. A task keeps its last 20 notes.
create or replace function gaia.add_task_note(the_key text, the_worker bigint, note text) returns void
language plpgsql as $$
begin
    update gaia.task set notes = case when jsonb_array_length(notes) < 20 then notes else notes - 0 end || entry
    from (select jsonb_build_object('session', name, 'note', note) as entry from gaia.worker where id = the_worker) signed
    where key = the_key and notes -> -1 is distinct from entry;
end $$;

-- The questions that a person can answer now. `worker` is the session that waits for the answer, if one does.
create or replace view gaia.open_question as
select number, asked.key, session, case when job.state = 'running' and job.token = asked.token then job.worker end as worker
from gaia.task_question asked, gaia.job_by_key('session', asked.key) job
where asked.state = 'open' and finished_at is null
  and not exists (select from gaia.interrupting_cancellation('session', asked.key) offset 0);

create or replace function gaia.asking_tasks() returns table (key text, worker bigint)
language plpgsql stable as $$
begin
    return query select asked.key, asked.worker from gaia.open_question asked where asked.worker is not null;
end $$;

-- Asks a person about a running task, whose job is locked. A task has one open question: a new one withdraws it, and so does an empty one.
create or replace function gaia.ask_question(the_key text, the_worker bigint, the_token bigint, the_question text) returns void
language plpgsql as $$
begin
    -- A repeat of the last question, also in a later attempt, keeps its number and its answer.
    update gaia.task_question set token = the_token
    where number = (select max(number) from gaia.task_question where key = the_key) and question = the_question and state <> 'withdrawn';
    if found then
        return;
    end if;
    update gaia.task_question set state = 'withdrawn' where key = the_key and state = 'open';
    if the_question = '' then
        return;
    end if;
    -- A task keeps 50 questions. Old questions without an answer are deleted first.
    delete from gaia.task_question
    where number = any (array(select number from gaia.task_question where key = the_key order by answer is null, number desc offset 49));
    insert into gaia.task_question (key, session, token, question)
    select key, (select name from gaia.worker where id = the_worker), the_token, the_question from gaia.task where key = the_key;
end $$;

-- Stores the note and the question of a report.
create or replace function gaia.receive_task_report(the_key text, the_worker bigint, the_token bigint, note text, members jsonb)
returns void
language plpgsql as $$
begin
    if note <> '' then
        perform gaia.add_task_note(the_key, the_worker, note);
    end if;
    if members ? 'question' then
        perform gaia.ask_question(the_key, the_worker, the_token, members ->> 'question');
    end if;
end $$;

-- Stores the answer to an open question. Otherwise `refusal` says why not. `task` is null if there is no such question.
create or replace function gaia.answer_question(the_number bigint, the_answer text, out task text, out refusal text)
language plpgsql as $$
declare
    stored gaia.job;
begin
    -- With this lock, the task cannot end, ask again or get another answer while we decide.
    select * into stored from gaia.job
    where subsystem = 'session' and key = (select key from gaia.task_question where number = the_number) for no key update;
    select key, case
        when stored.state = 'succeeded' then 'its task has ended as succeeded'
        when state = 'answered' then 'it has an answer already'
        when state = 'withdrawn' then 'a session has withdrawn it, or has asked another'
        when stored.finished_at is not null then format('its task has ended as %s; retry the task, and then answer', stored.state)
        when not exists (select from gaia.open_question where number = the_number) then 'its task is being cancelled' end
    into task, refusal
    from gaia.task_question where number = the_number;
    if task is not null and refusal is null then
        update gaia.task_question set state = 'answered', answer = the_answer where number = the_number;
    end if;
end $$;

-- The member `summary` of an output, or else the whole output.
create or replace function gaia.summary_of(output text) returns text
language plpgsql immutable as $$
begin
    return coalesce(gaia.readable_json(output) ->> 'summary', nullif(output, 'null'));
exception when data_exception or program_limit_exceeded then
    -- PostgreSQL cannot read all valid JSON.
    return output;
end $$;

-- `Briefing` in openapi.json. It is bounded, so that it does not fill a model's context.
create or replace function gaia.task_briefing(the_key text, readable text[]) returns json
language plpgsql stable as $$
begin
    return json_build_object(
        'questions', coalesce(gaia.task_details(the_key) -> 'questions', '[]'),
        'upstream', array(
            select json_strip_nulls(json_build_object(
                'id', upstream_subsystem || '/' || upstream_key, 'state', upstream.state,
                'title', (select title from gaia.task where key = upstream_key and upstream_subsystem = 'session'),
                'summary', left(summary, 4000) || case when length(summary) > 4000 then '…' else '' end))
            from (
                select * from gaia.dependency where subsystem = 'session' and key = the_key and not is_call
                order by upstream_subsystem, upstream_key limit 50
            ) dependency
            left join lateral (
                select state, case
                    when not gaia.names_job(readable, type, subsystem) then '(hidden: it needs the grant read:' || type || ')'
                    when state <> 'succeeded' then (gaia.last_error(errors)).message
                    when gaia.output_error(state, errors) is not null
                        then '(its output was not stored: ' || (gaia.output_error(state, errors) ->> 'message') || ')'
                    when details_removed then '(retention has removed its output)' else gaia.summary_of(output) end as summary
                from gaia.job where subsystem = upstream_subsystem and key = upstream_key limit 1
            ) upstream on true),
        'upstream_omitted', (
            select greatest(count(*) - 50, 0) from gaia.dependency where subsystem = 'session' and key = the_key and not is_call));
end $$;

-- The members that a task has in addition to those of every job: see `SessionsFeature.pullMembers`.
create or replace function gaia.describe_task(the_key text, place text, readable text[]) returns json
language plpgsql stable as $$
declare
    details constant pg_catalog.jsonb := gaia.task_details(the_key);
begin
    return case place
        when 'claim' then json_build_object('notes', coalesce(details -> 'notes', '[]'), 'briefing', gaia.task_briefing(the_key, readable))
        when 'renewal' then json_build_object('questions', coalesce(details -> 'questions', '[]'))
        else json_build_object('title', details -> 'title') end;
end $$;

-- How far each task is. A task is stuck if it cannot go on without a person.
create or replace view gaia.task_stage as
select task.key, lesson, title, (select priority from gaia.job_order_of('session', task.key)), finished_at is not null as has_ended,
    exists (select from gaia.cancellation where subsystem = 'session' and key = task.key) as is_cancelling,
    case when state = 'succeeded' then 'done'
        when state = 'discarded' then 'discarded'
        when state = 'cancelled' then 'cancelled'
        when stuck.reason is not null then 'stuck'
        when state = 'running' then 'running'
        else 'waiting' end as stage,
    coalesce(stuck.reason, case state when 'running' then (select name from gaia.worker where id = job.worker)
        else (gaia.last_error(errors)).message end, '') as detail
from gaia.task
cross join gaia.job_by_key('session', task.key) job
cross join lateral (
    select case job.state
        when 'indeterminate' then 'it may have taken effect; find out, then resolve or retry it'
        when 'running' then (
            select format('it waits for the answer to question %s', number) from gaia.open_question
            where key = task.key and worker is not null)
        when 'queued' then (select jsonb_object_agg(bucket, reason) from gaia.stuck_bucket)
            ->> (select bucket::text from gaia.ready_task where key = task.key)
        end as reason
    offset 0
) stuck;
