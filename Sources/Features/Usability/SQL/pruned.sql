-- A transaction of its own: usability.tick locks this row first and the events afterwards.
update usability.upkeep set pruned_at = now()
