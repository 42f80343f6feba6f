-- Returns the class, and whether the alert has changed. No row if the alert belongs to somebody else.
-- $1 alert, $2 teacher, or null for any, $3 answer, $4 who answers, $5 note
select a.class, usability.answer_alert(a.id, $3, $4, $5)
from usability.alert a
join usability.class c on c.id = a.class
where a.id = $1 and ($2::text is null or c.teacher = $2)
