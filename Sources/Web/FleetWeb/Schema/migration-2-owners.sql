-- Tokens know who has added them, and the ledger keeps the grants of removed ones.

alter table gaia.token add owners text[] not null default '{}';
create table gaia.removed_token (principal text primary key, grants text[] not null);

-- Activity says who has added or rotated a token, for as long as it keeps its lines.
with recursive latest as (
    select distinct on (token.id) token.id, actor, at
    from gaia.token
    join gaia.operator_action on target = token.name and at >= token.created_at and verb in ('add token', 'rotate token')
    where starts_with(outcome, 'The token ') and actor <> token.name || ' (API)'
    order by token.id, operator_action.id desc
), direct as (
    select latest.id, owner.id as owner_id
    from latest join gaia.token owner on actor = owner.name || ' (API)' and owner.created_at <= at
), chain (id, owner_id) as (
    table direct
    union
    select chain.id, direct.owner_id from chain join direct on direct.id = chain.owner_id
)
update gaia.token
set owners = array(
    select owner.principal from chain join gaia.token owner on owner.id = owner_id where chain.id = token.id and owner_id <> token.id)
where id in (select id from direct);
