-- How we call the functions of plugins. A plugin is a feature that brings a pull subsystem of its own: see `PullPlugin`.
--
-- It names its chooser in gaia.subsystem, and these functions in gaia.pull_subsystem. They run in the transaction of the request, and
-- only for jobs of that subsystem.
--
--   on_claim(keys text[])
--       These jobs were just claimed.
--   on_report(key text, worker bigint, token bigint, note text, members jsonb)
--       A worker has reported progress, or an outcome other than success. `members` is from `PullPlugin.readReport`, or null.
--   describer(key text, place text, readable text[]) returns json
--       An object with further members of the job. `place` is 'claim', 'renewal' or 'list'. In the list, we read only `title`. For a claim,
--       `readable` names the jobs whose results the worker can read.
--   waiting_lister() returns table (key text, worker bigint)
--       The claims that wait for a person.

-- Calls `on_report`. If the subsystem has none, a report with `members` fails with the message `refusal`.
create or replace function gaia.pass_on_report(
    the_subsystem text, the_key text, the_worker bigint, the_token bigint, note text, members jsonb, refusal text) returns void
language plpgsql as $$
declare
    receiver text;
begin
    if coalesce(note, '') = '' and members is null then
        return;
    end if;
    receiver := (select on_report from gaia.pull_subsystem where name = the_subsystem);
    if receiver is not null then
        execute format('select gaia.%I($1, $2, $3, $4, $5)', receiver) using the_key, the_worker, the_token, note, members;
    elsif members is not null then
        raise exception '%', refusal using errcode = 'GA006';
    end if;
end $$;

-- Calls `describer`. Null if the subsystem has none.
create or replace function gaia.plugin_members(the_subsystem text, the_key text, place text, readable text[] default null) returns json
language plpgsql stable as $$
declare
    called constant text := (select describer from gaia.pull_subsystem where name = the_subsystem);
    members json;
begin
    if called is not null then
        execute format('select gaia.%I($1, $2, $3)', called) into members using the_key, place, readable;
    end if;
    return members;
end $$;

-- One object with the members of two. We join their texts, because jsonb would change a payload.
create or replace function gaia.with_members(object json, members json) returns text
language sql immutable as $$ select left(object::text, -1) || coalesce(', ' || nullif(substr(members::text, 2), '}'), '}') $$;

-- The claims that wait for a person, from each `waiting_lister`. The claim limit does not apply to them.
create or replace function gaia.waiting_claims() returns table (subsystem text, key text, worker bigint)
language plpgsql stable as $$
declare
    plugin record;
begin
    for plugin in
        select name, waiting_lister
        from gaia.pull_subsystem, lateral (
            select from gaia.backlog where backlog.subsystem collate "C" = name and taken_at is not null limit 1) taken
        where waiting_lister is not null
    loop
        return query execute format('select $1, key, worker from gaia.%I()', plugin.waiting_lister) using plugin.name;
    end loop;
end $$;
