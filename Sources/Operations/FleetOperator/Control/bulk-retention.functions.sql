-- What retention and an erasure do to bulk actions.

create or replace function gaia.delete_old_bulk_actions(created_before timestamptz) returns void
language sql as $$ delete from gaia.bulk_action where not has_rows and created_at < created_before $$;

-- Clears each bulk action's filter that names a person, as a subject, by their run, or as a text to search for. That text must be the
-- id, or contain it as a whole JSON string: 'order-7' is not about the person 7. An action that has counted its jobs can go on without a
-- filter. An action's patch can name the person too. Then we clear it and end the action, so the id gets into no more payloads.
create or replace function gaia.erase_bulk_filters(person text) returns void
language sql as $$
    update gaia.bulk_action
    set filter = null, search_cursor = '', (state, patch) = (
        select case
                when state = 'counting' or is_named and state = 'ready' then 'abandoned'
                when is_named and state in ('running', 'failed') then 'stopped'
                else state end,
            case when not is_named then patch end
        from gaia.patch_names(patch, person) is_named)
    where rtrim(filter ->> 'subject', '*') in (person, 'user:' || person) or gaia.patch_names(patch, person)
       or strpos(filter ->> 'run', person) > 0 and coalesce(
            gaia.people_of_target('', filter ->> 'run', 'run')
                && array[hashtextextended(person, 0), hashtextextended('user:' || person, 0)], false)
       or exists (
            select from unnest(array[lower(filter ->> 'error'), lower(filter ->> 'payload')]) searched
            where searched in (lower(person), 'user:' || lower(person)) or gaia.patch_names(searched, lower(person)))
$$;

-- Blanks the reasons of the bulk actions whose subject is this person, and returns how many there are.
create or replace function gaia.erase_bulk_reasons(person text) returns bigint
language sql as $$
    with erased as (update gaia.bulk_action set reason = '(erased)' where filter ->> 'subject' in (person, 'user:' || person) returning 1)
    select count(*) from erased
$$;
