-- Tokens know who has added them, and the ledger keeps the grants of removed ones.

alter table gaia.token add owners text[] not null default '{}';
create table gaia.removed_token (principal text primary key, grants text[] not null);

-- Activity says who has added or rotated a token, for as long as it keeps its lines.
-- An update without rows would still tell all processes to read the tokens again, so we use a loop.
do $$
declare
    owned record;
begin
    for owned in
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
        select id, array_agg(principal) as owners
        from chain, lateral (select principal from gaia.token where token.id = owner_id) owner
        where id <> owner_id
        group by id
    loop
        update gaia.token set owners = owned.owners where id = owned.id;
    end loop;
end $$;
