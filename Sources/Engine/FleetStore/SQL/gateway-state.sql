-- Routes, instances and keys. It is one statement, so that they are from one moment.
select json_build_object(
    'routes', array(
        select json_build_object(
            'host', nullif(host, ''), 'prefix', prefix, 'service', service, 'job', job, 'jobs', jobs, 'wait', wait_seconds,
            'isPublic', is_public, 'stripsPrefix', strips_prefix, 'healthPath', health_path)
        from gaia.route order by host, prefix),
    'instances', array(
        select json_build_object(
            'service', service, 'name', name, 'address', host(address), 'port', port, 'weight', weight, 'state', state,
            'metadata', json_build_object())
        from gaia.instance order by service, name),
    'keys', array(
        select json_build_object(
            'id', id, 'hash', hash, 'principal', principal, 'ratePerSecond', rate_per_second, 'quotaPerDay', quota_per_day)
        from gaia.api_key order by id))::text
