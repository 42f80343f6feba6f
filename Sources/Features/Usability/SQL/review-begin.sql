-- Notes that the queue has moved. Returns the time, and whether old data is due to be deleted.
update usability.upkeep set review_due_at = null returning now(), pruned_at < now() - interval '1 hour'
