-- The limits that the handlers of the built-in subsystems ask for. docs/how-to/limits.md says what each one counts.

delete from gaia.known_limit where split_part(name, '.', 1) in ('api', 'network');
insert into gaia.known_limit (name, has_rate, has_concurrency, advice) values
    ('api.all', true, false, 'this name has only a rate; for a concurrency, use subsystem.api or api.host.HOST'),
    ('api.host.*', true, true, null),
    ('api.breaker.*', false, false, 'circuit breakers only close this name; to limit calls, use api.host.HOST'),
    ('api.pause.*', false, false, 'Retry-After only closes this name; to limit calls, use api.host.HOST'),
    ('network.pause.*', false, false, 'Retry-After only closes this name; to limit requests, use network.host.HOST'),
    ('network.bytes', true, false, 'this name has only a rate; for a concurrency, use network.connections'),
    ('network.host.*', true, false, 'this name has only a rate; for a concurrency, use network.connections'),
    ('network.connections', false, true, 'this name has only a concurrency; for a rate, use network.host.HOST');
