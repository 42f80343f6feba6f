-- $1 classes
select usability.open_alerts($1)
