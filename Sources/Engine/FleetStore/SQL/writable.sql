-- Whether new connections can write. Also true for a role without the right to write: its statements fail with a clearer error.
select current_setting('transaction_read_only') = 'off'
    or not coalesce(has_table_privilege(to_regclass('gaia.worker'), 'insert'), false) as writable
