-- The list of discarded jobs, and their causes. A cause is a type, an error code and a host. Its subgroups have similar messages.

-- The host that a job has called, with its port: the member `url` or `host` of the payload, or else the first URL in the message.
create or replace function gaia.failure_host(payload text, message text) returns text
language plpgsql immutable as $$
declare
    target text;
begin
    if strpos(payload, '"url"') > 0 or strpos(payload, '"host"') > 0 then
        begin
            select coalesce(p ->> 'url', 'any://' || (p ->> 'host')) into target from cast(replace(payload, '\u0000', '?') as json) p;
        exception when data_exception or program_limit_exceeded or statement_too_complex then
            -- A job can be discarded because its payload is invalid.
            target := null;
        end;
    end if;
    return coalesce((
        select regexp_replace(lower(m[1]), '\.*(:80|:443)?$', '')
        from unnest(array[left(target, 2000), message]) with ordinality as t (text, position),
            regexp_match(t.text, '://(?:[^/?#\s]*@)?(?![^/?#\s]*@)((?:[[:alnum:]_.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::[0-9]{1,5})?)') m
        where m is not null
        order by position
        limit 1), '');
end $$;

-- The words of a message that say why a job has failed, without those that differ from job to job. If in doubt, a word stays: two
-- subgroups for one reason do less harm than one for two reasons.
create or replace function gaia.message_pattern(message text) returns text
language plpgsql immutable as $$
declare
    -- After such a key or such words, quoted text is a reason and not a value.
    label constant text := '(?:[{,(]\s*\w*(?:errors?|err|messages?|msg|reason|details?|title|description|code|type|status|cause)\s*[:=]'
        '|(?:error|exception|failure|\mmessage|\mreason)[:=(]|\mfailed\(|\m(?:said|says|answered|replied|responded with):?|^'
        '|\m[1-5][0-9][0-9]:)\s*\[?\s*$';
    complaint constant text := '(?:invalid|expired|blocked|denied|missing|exceeded|unknown|forbidden|declined|required|insufficient)';
    -- A sentence has one of these words, and a value rarely has.
    grammar constant text := '(?:is|are|was|were|has|have|had|does|did|not|no|cannot|can|could|must|too|already|failed)';
    person constant text := '(?:user|username|customer|account|tenant|member|employee|recipient|owner|student|mailbox|named)';
    -- Words that stand where a name could, but are none.
    common constant text := '(?:' || grammar || '|access|account|address|agent|api|auth[a-z]*|bad|balance|card|credentials?|credit|data|'
        'e?mail|error|forbidden|gateway|id|input|internal|invalid|key|licen[cs]e|limit|login|name|number|password|payment|permissions?|'
        'plan|profile|quota|rate|record|request|role|server|service|session|status|subscription|the|this|timeout|token|unknown|your|'
        'un[a-z]+(?:ed|able))';
    capitalised constant text := '[A-ZÀ-Þ][A-Z]?[a-zß-ɏ]+(?:-?[A-ZÀ-Þ][a-zß-ɏ]+)?';
    -- Without colours, and without the frames of a stack trace: Python's reason comes after them.
    rest text := left(regexp_replace(
        left(message, 2000), '\x1b\[[0-9;]*m|\n[ \t]+(?:at |File ")[^\n]*(?:\n    [^\n]*)*', ' ', 'g'), 1000);
    -- Codes that look like values.
    codes constant text := array_to_string(array(
        select array_to_string(m, '') from regexp_matches(rest,
            '(?:(?:"|err[a-z]*[_ ]?|exit |exited with |domain )code|errno|sqlstate|exit status|signal)"?[:= ]+"?(-?[0-9A-Z]*[0-9]+)\M'
            '|\m(?:status(?: code)?|http(?:/[0-9.]+)?|answered|returned)"?[:= ]+([1-5][0-9][0-9])\M'
            '|\m(?:error |ora-|curl: \()([a-z]{0,2}[0-9]{1,5})\M(?![.:/-][0-9])|occurred \((\w+)\)'
            '|\.(\w+(?:error|exception))\M', 'gi') m), ' ');
    kept text := '';
    part text[];
    names text;
begin
    rest := regexp_replace(rest, '<(?:style|script)[^<]*|</?[A-Za-z!?][^<>]*>', ' ', 'g');
    if rest ~ '["''`“‘]' then
        -- The parts are quoted texts, with what comes before them. The last quote can be cut off.
        rest := translate(regexp_replace(rest, '(?<=\w)[''’](?=\w)', '', 'g'), '`“”‘’', '''""''''');
        for part in
            select regexp_matches(rest, '((?:[^"'']|(?<=\w)'')*)("(?:[^"\\]|\\.)*(?:"|\\?$)|(?<!\w)''[^'']*(?:''|$)|$)', 'g')
        loop
            kept := kept || part[1];
            rest := substr(rest, length(part[1] || part[2]) + 1);
            continue when part[2] = '';
            -- A key stays, for the value that follows.
            if rest ~ '^\s*:' and kept ~ '[{,]\s*$' or rest ~ '^\s*(?:[],;.()}]|$)' and (kept ~* label
                or kept ~ '[:([,]\s*$' and (part[2] ~* complaint or part[2] ~* ('\m' || grammar || '\M') and part[2] ~ ' '))
            then
                kept := kept || regexp_replace(btrim(part[2], left(part[2], 1)), '\\".*?\\"|(?<!\w)''[^'']*''|"[^"]*"', ' # ', 'g');
            else
                kept := kept || ' # ';
            end if;
        end loop;
        rest := regexp_replace(kept, '\\[nrt]\M', ' ', 'g');
    end if;
    rest := regexp_replace(rest, '((?:\m|_)(?:id|name|key|user|customer|account|tenant)|\))=(?:[\w.@+-]+|\([^()]*\))', '\1 # ', 'g');
    -- Chinese and Japanese have no spaces around their values.
    rest := regexp_replace(rest, '[\u3000-\u9fff\uff00-\uffef]+', ' \& ', 'g');
    -- Addresses and paths; words with digits; names of files and hosts; ids of letters; months and days.
    rest := regexp_replace(rest,
        '[^\s,;(){}]*[@/\\][^\s,;(){}]*|[\w.:+-]*[0-9][\w.:+-]*|[\w.-]+\.(?:[a-z]{2,4}|local|internal|example)\M'
        '|\m[a-z]+_[A-Za-z]*[a-z][A-Z][A-Za-z]*|\m[a-fA-F]{6,}\M|\m[a-f:]*::[a-f:]*\M'
        '|[\w.-]*[a-z](?!As|At|By|Db|I[dnos]|No|O[fknr]|To|Up)[A-Z]+[a-z][A-Z][\w.-]*'
        '|\m(?:Mon|Tues?|Wed(?:nes)?|Thu(?:rs)?|Fri|Sat(?:ur)?|Sun)(?:day)?\M'
        '|\m(?:Jan(?:uary)?|Feb(?:ruary)?|Mar(?:ch)?|Apr(?:il)?|May|June?|July?|Aug(?:ust)?|(?:Sep|Oct|Nov|Dec)(?:[a-z]*ber)?)\M',
        ' # ', 'g');
    rest := regexp_replace(rest, '#\s+(?:[ap]m|ms|s|h|(?:milli)?sec(?:ond)?s?|min(?:ute)?s?|hours?|days?|[kmg]i?b|bytes?)\M', '#', 'gi');
    -- Names: capitalised words within a sentence or as its subject, and the word after "user" and its like.
    for names in
        select coalesce(m[1], m[2]) from regexp_matches(rest,
            '(?<=[a-z] |[a-z] \()(' || capitalised || '(?: (?:van |von |der? )?' || capitalised || ')*)(?!\w)'
            '|\m(' || capitalised || '(?: ' || capitalised || ')+)(?= ' || grammar || '\M)', 'g') m
        union all
        select coalesce(m[1], m[2]) from regexp_matches(rest,
            '\m' || person || '[:=]? ?\m([\w.-]+)(?= ' || grammar || '\M)'
            '|\m(?:such|unknown|for|no|of|find|invalid) ' || person || '[:=]? ?\m([\w.-]+)', 'gi') m
    loop
        -- In a title, all words are capitalised.
        if names !~* ('\m' || common || '\M|(?:error|exception)$') and names !~ '^[a-z]{4,}ed$|^[A-Z][a-z]{4,}ed$| [A-Z][a-z]{4,}ed$' then
            rest := regexp_replace(rest, '\m' || replace(regexp_replace(names, '^' || person || ' ', '', 'i'), '.', '\.') || '\M', '#');
        end if;
    end loop;
    -- Without the plural's s, and without the end, where a long message was cut.
    rest := regexp_replace(lower(rest), 's\M', '', 'g');
    return codes || ' ' || array_to_string((array_remove(regexp_split_to_array(rest, '[\s!-@[-`{-~…]+'), ''))[:60], ' ');
end $$;

-- The name of a subgroup. Its first 12 characters are the name of its cause.
create or replace function gaia.fingerprint(type text, code text, host text, message text) returns text
language sql immutable as $$
    select left(encode(sha256(convert_to(type || chr(10) || code || chr(10) || host, 'UTF8')), 'hex'), 12)
        || '-' || left(encode(sha256(convert_to(gaia.message_pattern(message), 'UTF8')), 'hex'), 8)
$$;

-- The jobs of a cause or a subgroup. The planner inlines it, so `order by at` uses the indexes.
create or replace function gaia.discarded_with(group_name text) returns setof gaia.discarded_job
language sql stable as $$
    select subsystem, key, type, fingerprint, cause, kind, code, host, message, attempt, worker, at, created_at
    from (select *, cause as name from gaia.discarded_job union all select *, fingerprint from gaia.discarded_job) d
    where name = group_name
$$;

-- Lists a job whose state has changed, if an operator must look at it now.
create or replace function gaia.note_failure(job gaia.job, old_state text) returns void
language plpgsql as $$
declare
    error constant jsonb := job.errors -> -1;
    the_code constant text := coalesce(error ->> 'code', '');
    the_message constant text := left(coalesce(error ->> 'message', ''), 1000);
    -- A row that was written by hand can have a type that fits into no index.
    the_type constant text := left(job.type, 120);
    the_host text;
begin
    if old_state = 'indeterminate' then
        delete from gaia.indeterminate_job where subsystem = job.subsystem and key = job.key;
    end if;
    if job.state = 'indeterminate' then
        insert into gaia.indeterminate_job (subsystem, key) values (job.subsystem, job.key) on conflict do nothing;
    -- If an operator has decided this, no operator has to look at it.
    elsif job.state = 'discarded' and error ->> 'kind' is distinct from 'resolved' then
        -- A job that has never run has called no host.
        the_host := case error ->> 'attempt' when '0' then '' else gaia.failure_host(job.payload, the_message) end;
        insert into gaia.discarded_job (subsystem, key, type, fingerprint, kind, code, host, message, attempt, worker, created_at)
        values (
            job.subsystem, job.key, the_type, gaia.fingerprint(the_type, the_code, the_host, coalesce(error ->> 'message', '')),
            coalesce(error ->> 'kind', ''), the_code, the_host, the_message,
            coalesce((error ->> 'attempt')::integer, job.attempt), coalesce(error ->> 'worker', ''), job.created_at)
        on conflict (subsystem, key) do update
        set type = excluded.type, fingerprint = excluded.fingerprint, kind = excluded.kind, code = excluded.code, host = excluded.host,
            message = excluded.message, attempt = excluded.attempt, worker = excluded.worker, at = now(), created_at = job.created_at;
    end if;
end $$;

create or replace function gaia.note_cause_change() returns trigger language plpgsql as $$
begin
    insert into gaia.cause_change (type, fingerprint, minute, jobs)
    select type, fingerprint, date_trunc('minute', at), jobs
    from (values (old.type, old.fingerprint, old.at, -1), (new.type, new.fingerprint, new.at, 1)) as c (type, fingerprint, at, jobs)
    where type is not null;
    return null;
end $$;
create or replace trigger cause_changed after insert or update or delete on gaia.discarded_job
for each row execute function gaia.note_cause_change();

-- The rows of gaia.cause_count that a job counts in.
create or replace function gaia.cause_rows(type text, fingerprint text, at timestamptz)
returns table (parent text, name text, minute timestamptz)
language sql immutable as $$
    values ('', left(fingerprint, 12), 'infinity'), (type, left(fingerprint, 12), 'infinity'), (type, left(fingerprint, 12), at),
        (left(fingerprint, 12), fingerprint, 'infinity'), (left(fingerprint, 12), fingerprint, at)
$$;

-- What is still to be added to gaia.cause_count. Readers add it themselves, so counts are exact also without a leader.
create or replace view gaia.cause_pending as
select r.parent, r.name, r.minute, c.jobs
from (select type, fingerprint, minute, sum(jobs)::int8 as jobs from gaia.cause_change group by 1, 2, 3) c,
    gaia.cause_rows(c.type, c.fingerprint, c.minute) r;

-- Moves changes to gaia.cause_count, and returns how many.
create or replace function gaia.fold_causes(changes_max integer) returns integer
language plpgsql as $$
declare
    folded integer;
    emptied tid[];
begin
    with taken as (
        delete from gaia.cause_change where ctid = any (array(select ctid from gaia.cause_change limit changes_max)) returning *
    ), counted as (
        insert into gaia.cause_count as c (parent, name, minute, jobs)
        select r.parent, r.name, r.minute, sum(t.jobs)
        from (select type, fingerprint, minute, sum(jobs) as jobs from taken group by 1, 2, 3) t,
            gaia.cause_rows(t.type, t.fingerprint, t.minute) r
        group by 1, 2, 3
        order by 1, 2, 3
        on conflict (parent, name, minute) do update set jobs = c.jobs + excluded.jobs
        returning ctid, jobs
    )
    select (select count(*) from taken), array(select ctid from counted where jobs = 0) into folded, emptied;
    delete from gaia.cause_count where ctid = any (emptied);
    return folded;
end $$;

revoke execute on function gaia.note_failure from public;
