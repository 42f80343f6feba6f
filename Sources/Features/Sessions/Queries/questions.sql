-- The questions of tasks. Sessions ask them with gaia.ask_question.

-- name: questionList :many
-- returns: Question
-- null: @key
-- The open questions of all tasks, or all questions of one task. The oldest comes first.
with listed as (
    select number from gaia.open_question where @key::text is null
    union all
    select number from gaia.task_question where key = @key
    order by number limit @limit
)
select number, key as task, (select title from gaia.task where key = asked.key) as title, session,
    case when state = 'open' and not exists (select from gaia.open_question where number = asked.number) then 'ended'
        else state end as state,
    gaia.to_ms(now() - asked_at) as age_ms, question, answer
from gaia.task_question asked
where number = any (array(select number from listed))
order by number;

-- name: questionCount :one
select count(*) from gaia.open_question;

-- name: questionAwaited :optional
-- The question for whose answer a running task waits.
select number from gaia.open_question where key = @key and worker is not null;

-- name: questionAnswer :one
-- null: task, refusal
select task, refusal from gaia.answer_question(@number, @answer);
