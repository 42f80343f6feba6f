# What the fleet promises. Never remove or weaken an entry. docs/reference/capabilities.md must say what shows each.
The fleet:
  - "Swift on librabbitmq, libpq and libcurl"
  - "typed jobs, with a queue for each subsystem"
  - "stateless workers"
  - "keys and locks in PostgreSQL"
  - "results and usability events to exchanges"
  - "a dispatcher that enqueues, retries and rebalances"
  - "RabbitMQ's management UI"
  - "tests with Docker Compose"
HTTP calls:
  - "method, URL, any body, timeout"
  - "a pool with keep-alive, its size, a limit for each host, and its idle time"
  - "rates for the fleet and for each domain"
  - "a circuit breaker"
  - "retries and cancellation"
  - "1,000 calls at once, in under 500 ms"
Files:
  - "500 operations at once, in under 1 s"
  - "streaming of large files"
  - "parsing of JSON, also of large arrays, and of XML"
Browsers:
  - "a pool of instances over the DevTools protocol"
  - "automation as a person works"
  - "extensions"
  - "tabs for each instance"
  - "100 instances of about 100 MB, and 10,000 tabs across a fleet"
Programs:
  - "arguments, and limits on memory, CPU and time"
  - "an orderly stop"
  - "200 at once, in under 3 s"
Network:
  - "limits on bandwidth and connections"
  - "a DNS cache whose time you set, with its hit rate"
Health:
  - "`/health` with each subsystem, `/health/NAME`, `/readiness` and `/liveness`"
  - "`/health` on each service's port"
  - "health in a terminal and on a page"
Metrics:
  - "for each subsystem its requests, errors, latency and pool"
  - "of the process, and a user's own"
  - "a complete prometheus.yml"
Alerts:
  - "error rate"
  - "availability"
  - "latency"
  - "memory and descriptors"
  - "exhausted pools"
  - "falling throughput"
Grafana:
  - "seven dashboards with at least 95 panels, and colours that follow the service levels"
Profiles:
  - "CPU and heap for pprof, and comparing two"
  - "an index"
  - "a report on leaks"
Coordination:
  - "a new leader in 300 ms"
  - "100 sessions with heartbeats, leases, lessons and affinity by time"
  - "1,000 tasks a minute, each assigned in 100 ms"
  - "priorities, retries, and once by key"
  - "events for sessions, tasks and alerts"
Usability:
  - "metrics in a hypertable"
  - "frustration events with a level and a threshold, detected in 2 s"
  - "ratings"
  - "teachers' alerts over a WebSocket, and interventions"
  - "snapshots of a class"
  - "separate switches for metrics, detection and the teacher's pages"
  - "a QR code for a teacher's device"
Gateway:
  - "routes and balancing"
  - "keys, rates and quotas"
  - "`/health` and `/api/status`"
  - "under 10 ms added"
  - "10,000 connections"
Memory:
  - "`POST` and `GET /memories`; `GET`, `PATCH` and `DELETE /memories/{id}`; `POST /memories/search`"
  - "type, tags, metadata, user and `access_count`"
  - "context across sessions"
Hub:
  - "`/ws` and `/connections`; events to a channel, to a user and to all"
  - "messages from clients"
  - "pings"
  - "10,000 connections"
Discovery:
  - "registration, health, last seen and balancing"
Every service:
  - "errors with a code and a message"
  - "JSON logs"
  - "under 200 MB"
  - "an image built in stages"
