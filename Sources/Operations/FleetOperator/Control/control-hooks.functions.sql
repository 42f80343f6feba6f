-- What lower folders ask about bulk actions. Schema.swift says why this has a file of its own.

-- Lists the subsystems whose queues a bulk action is waiting for. The action can count only jobs that are in the ledger, so workers must
-- first store the messages that were sent before `cutoff`.
create or replace view gaia.unread_queue as
select unnest(unread) as subsystem, cutoff from gaia.bulk_action where has_rows and state = 'counting';
