-- Lets the server refuse any write of this session.
select set_config('default_transaction_read_only', 'on', false)
