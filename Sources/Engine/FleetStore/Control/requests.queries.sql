-- Records the requests that change something, and keeps the audit log of operators' actions.

-- name: requestFind :optional
-- null: answer
select content = sha256(@content) as is_same, answer from gaia.find_request(@principal, gaia.request_id(@id));

-- name: requestBegin :one
-- null: @sent_unix_milliseconds, @scope, @parent, @job_subsystem, @job_key, refusal
select gaia.begin_request(
    principal => @principal, the_id => gaia.request_id(@id), the_content => sha256(@content),
    claimed => to_timestamp(@sent_unix_milliseconds::int8 / 1000.0), the_scope => sha256(@scope), the_parent => sha256(@parent),
    the_effect => sha256(@effect), job_subsystem => @job_subsystem, job_key => @job_key) as refusal;

-- name: requestRelease :count
-- Marks a failed request as no longer in progress, so that the sender can repeat it at once.
update gaia.request set is_released = true where sender = gaia.request_sender(@principal) and id = gaia.request_id(@id);

-- name: requestEnd :count
-- null: @action_id, @subject
-- Stores a request's answer, and the outcome in its audit row. We delete the audit row if nothing changed and no operator sent the request.
-- @binds_others: whether it changed something or came from an operator. @subject: whom it is about, if its target does not say.
with shown as (
    -- The change can have created its target.
    update gaia.operator_action
    set outcome = @outcome, people = array(
        select distinct person
        from unnest(people || gaia.people_of_target(verb, target, target_kind) || hashtextextended(@subject::text, 0)) person
        where person is not null)
    where id = @action_id and @binds_others
    returning target, people
), not_shown as (
    delete from gaia.operator_action where id = @action_id and not @binds_others returning target, people
), line as (
    table shown union all table not_shown
)
update gaia.request
set answer = @answer, binds_others = @binds_others, target = (select target from line), people = coalesce((select people from line), '{}')
where sender = gaia.request_sender(@principal) and id = gaia.request_id(@id);

-- name: actionBegin :one
insert into gaia.operator_action (actor, verb, target, target_kind, people)
values (@actor, @verb, @target, @target_kind, coalesce(gaia.people_of_target(@verb, @target, @target_kind), '{}'))
returning id;

-- name: actionList :many
-- returns: OperatorAction
-- null: @target
-- Lists the audit log of operators' actions, newest first.
select id, at, actor, verb, target, outcome, target_kind
from gaia.operator_action
where id <= @highest_id and (@target::text is null or target = @target)
order by id desc
limit @at_most;
