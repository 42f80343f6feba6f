-- Reduces an error message to its pattern: the words that say why the job failed. Read gaia.message_pattern, at the end, first.
--
-- This is SQL, although it works on one text at a time, because it needs PostgreSQL's regular expressions. They can look behind, which
-- Swift's cannot, and they take the longest alternative, where Swift's take the first.

-- Matches the words that show that a text is probably a sentence, not a value.
create or replace function gaia.grammar_word() returns text
language sql immutable as $$ select '(?:is|are|was|were|has|have|had|does|did|not|no|cannot|can|could|must|too|already|failed)' $$;

-- Returns the error codes, statuses and names of exceptions in a message, with spaces between them.
create or replace function gaia.codes_in_message(message text) returns text
language sql immutable as $$
    select array_to_string(array(
        select array_to_string(matched, '') from regexp_matches(message,
            '(?:(?:"|err[a-z]*[_ ]?|exit |exited with |domain )code|errno|sqlstate|exit status|signal)"?[:= ]+"?(-?[0-9A-Z]*[0-9]+)\M'
            '|\m(?:status(?: code)?|http(?:/[0-9.]+)?|answered|returned)"?[:= ]+([1-5][0-9][0-9])\M'
            '|\m(?:error |ora-|curl: \()([a-z]{0,2}[0-9]{1,5})\M(?![.:/-][0-9])|occurred \((\w+)\)'
            '|\.(\w+(?:error|exception))\M', 'gi') matched), ' ')
$$;

-- Replaces each quoted value in a message with #. Quoted text that explains the failure stays, without its quotes.
create or replace function gaia.without_quoted_values(message text) returns text
language plpgsql immutable strict as $$
declare
    -- Matches labels such as `error:`. Quoted text is usually a value that we remove. After such a label it is the reason, so we keep it.
    label constant text := '(?:[{,(]\s*\w*(?:errors?|err|messages?|msg|reason|details?|title|description|code|type|status|cause)\s*[:=]'
        '|(?:error|exception|failure|\mmessage|\mreason)[:=(]|\mfailed\(|\m(?:said|says|answered|replied|responded with):?|^'
        '|\m[1-5][0-9][0-9]:)\s*\[?\s*$';
    complaint constant text := '(?:invalid|expired|blocked|denied|missing|exceeded|unknown|forbidden|declined|required|insufficient)';
    grammar constant text := gaia.grammar_word();
    rest text := message;
    kept text := '';
    part text[];
begin
    if rest !~ '["''`“‘]' then
        return rest;
    end if;
    -- Split the message at quotes: part[2] is a quoted text, and part[1] the text before it. The last closing quote may be missing.
    rest := translate(regexp_replace(rest, '(?<=\w)[''’](?=\w)', '', 'g'), '`“”‘’', '''""''''');
    for part in
        select regexp_matches(rest, '((?:[^"'']|(?<=\w)'')*)("(?:[^"\\]|\\.)*(?:"|\\?$)|(?<!\w)''[^'']*(?:''|$)|$)', 'g')
    loop
        kept := kept || part[1];
        rest := substr(rest, length(part[1] || part[2]) + 1);
        continue when part[2] = '';
        -- Keep quoted text that explains the failure. Also keep JSON keys, since a key such as "error" tells us to keep the next text.
        if rest ~ '^\s*:' and kept ~ '[{,]\s*$' or rest ~ '^\s*(?:[],;.()}]|$)' and (kept ~* label
            or kept ~ '[:([,]\s*$' and (part[2] ~* complaint or part[2] ~* ('\m' || grammar || '\M') and part[2] ~ ' '))
        then
            kept := kept || regexp_replace(btrim(part[2], left(part[2], 1)), '\\".*?\\"|(?<!\w)''[^'']*''|"[^"]*"', ' # ', 'g');
        else
            kept := kept || ' # ';
        end if;
    end loop;
    return regexp_replace(kept, '\\[nrt]\M', ' ', 'g');
end $$;

-- Replaces the ids, numbers, addresses and times in a message with #.
create or replace function gaia.without_values(message text) returns text
language plpgsql immutable as $$
declare
    rest text := message;
begin
    rest := regexp_replace(rest, '((?:\m|_)(?:id|name|key|user|customer|account|tenant)|\))=(?:[\w.@+-]+|\([^()]*\))', '\1 # ', 'g');
    -- Chinese and Japanese put no spaces around ids and numbers. Add spaces, so that we can remove the values and keep the text.
    rest := regexp_replace(rest, '[\u3000-\u9fff\uff00-\uffef]+', ' \& ', 'g');
    -- Remove addresses and paths, words with digits, names of files and hosts, ids made of letters, and days and months.
    rest := regexp_replace(rest,
        '[^\s,;(){}]*[@/\\][^\s,;(){}]*|[\w.:+-]*[0-9][\w.:+-]*|[\w.-]+\.(?:[a-z]{2,4}|local|internal|example)\M'
        '|\m[a-z]+_[A-Za-z]*[a-z][A-Z][A-Za-z]*|\m[a-fA-F]{6,}\M|\m[a-f:]*::[a-f:]*\M'
        '|[\w.-]*[a-z](?!As|At|By|Db|I[dnos]|No|O[fknr]|To|Up)[A-Z]+[a-z][A-Z][\w.-]*'
        '|\m(?:Mon|Tues?|Wed(?:nes)?|Thu(?:rs)?|Fri|Sat(?:ur)?|Sun)(?:day)?\M'
        '|\m(?:Jan(?:uary)?|Feb(?:ruary)?|Mar(?:ch)?|Apr(?:il)?|May|June?|July?|Aug(?:ust)?|(?:Sep|Oct|Nov|Dec)(?:[a-z]*ber)?)\M',
        ' # ', 'g');
    return regexp_replace(rest, '#\s+(?:[ap]m|ms|s|h|(?:milli)?sec(?:ond)?s?|min(?:ute)?s?|hours?|days?|[kmg]i?b|bytes?)\M', '#', 'gi');
end $$;

-- Replaces the names in a message with #: capitalised words within a sentence or as its subject, and the word after "user" and the like.
create or replace function gaia.without_names(message text) returns text
language plpgsql immutable as $$
declare
    grammar constant text := gaia.grammar_word();
    person constant text := '(?:user|username|customer|account|tenant|member|employee|recipient|owner|student|mailbox|named)';
    -- Words that we must not mistake for a name, such as "token" in "invalid user token".
    common constant text := '(?:' || grammar || '|access|account|address|agent|api|auth[a-z]*|bad|balance|card|credentials?|credit|data|'
        'e?mail|error|forbidden|gateway|id|input|internal|invalid|key|licen[cs]e|limit|login|name|number|password|payment|permissions?|'
        'plan|profile|quota|rate|record|request|role|server|service|session|status|subscription|the|this|timeout|token|unknown|your|'
        'un[a-z]+(?:ed|able))';
    capitalised constant text := '[A-ZÀ-Þ][A-Z]?[a-zß-ɏ]+(?:-?[A-ZÀ-Þ][a-zß-ɏ]+)?';
    rest text := message;
    names text;
begin
    for names in
        select coalesce(matched[1], matched[2]) from regexp_matches(rest,
            '(?<=[a-z] |[a-z] \()(' || capitalised || '(?: (?:van |von |der? )?' || capitalised || ')*)(?!\w)'
            '|\m(' || capitalised || '(?: ' || capitalised || ')+)(?= ' || grammar || '\M)', 'g') matched
        union all
        select coalesce(matched[1], matched[2]) from regexp_matches(rest,
            '\m' || person || '[:=]? ?\m([\w.-]+)(?= ' || grammar || '\M)'
            '|\m(?:such|unknown|for|no|of|find|invalid) ' || person || '[:=]? ?\m([\w.-]+)', 'gi') matched
    loop
        -- A title such as "Access Denied" is capitalised too, and must stay.
        if names !~* ('\m' || common || '\M|(?:error|exception)$') and names !~ '^[a-z]{4,}ed$|^[A-Z][a-z]{4,}ed$| [A-Z][a-z]{4,}ed$' then
            rest := regexp_replace(rest, '\m' || replace(regexp_replace(names, '^' || person || ' ', '', 'i'), '.', '\.') || '\M', '#');
        end if;
    end loop;
    return rest;
end $$;

-- Reduces an error message to the words that say why the job failed, by removing ids, names, numbers and the like. If in doubt, we keep a
-- word: splitting one reason into two subgroups does less harm than mixing two reasons in one.
create or replace function gaia.message_pattern(message text) returns text
language plpgsql immutable as $$
declare
    -- Remove colours, and the frames of a stack trace. Python puts the reason after the frames.
    rest text := left(regexp_replace(
        left(message, 2000), '\x1b\[[0-9;]*m|\n[ \t]+(?:at |File ")[^\n]*(?:\n    [^\n]*)*', ' ', 'g'), 1000);
    -- Error codes look like values, and would be removed below. So collect them first.
    codes constant text := gaia.codes_in_message(rest);
begin
    -- Remove HTML.
    rest := regexp_replace(rest, '<(?:style|script)[^<]*|</?[A-Za-z!?][^<>]*>', ' ', 'g');
    rest := gaia.without_names(gaia.without_values(gaia.without_quoted_values(rest)));
    -- Remove the s of plurals. Keep only the first 60 words, because long messages are cut off at different words.
    rest := regexp_replace(lower(rest), 's\M', '', 'g');
    return codes || ' ' || array_to_string((array_remove(regexp_split_to_array(rest, '[\s!-@[-`{-~…]+'), ''))[:60], ' ');
end $$;
