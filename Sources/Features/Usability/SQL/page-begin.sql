-- The first statement for a page of a class. Planning the others each time would cost more than running them. Times in JSON are in UTC.
select set_config('plan_cache_mode', 'force_generic_plan', true), set_config('timezone', 'UTC', true)
