# The fleet with three nodes each of RabbitMQ, PostgreSQL (run by Patroni) and etcd. It survives the loss of one node of each.
#
#     docker/make-secrets
#     docker compose -f docker/compose.cluster.yaml up --wait
#
# Everything runs on one machine, for tests. Use it as a model for separate machines: see docs/how-to/containers.md.
name: gaia-cluster

include: [secrets.yaml]

x-node: &node
  file: services.yaml
  service: rabbitmq

# Prometheus finds all nodes by this name.
x-all-under-one-name: &all-under-one-name
  default: {aliases: [rabbitmq]}

x-etcd: &etcd
  image: ${ETCD_IMAGE:-quay.io/coreos/etcd:v3.5.16}
  environment:
    ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_DATA_DIR: /data/etcd
    # By default, etcd keeps all old values until it is full.
    ETCD_AUTO_COMPACTION_RETENTION: 1h
  networks: [etcd]
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 5s
    timeout: 30s
    retries: 6
    start_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]
  restart: unless-stopped
  deploy:
    resources:
      limits: {memory: 512M}

x-patroni: &patroni
  extends: {file: services.yaml, service: postgres}
  image: ${PATRONI_IMAGE:-docker.io/timescale/timescaledb-ha:pg17-ts2.19}
  command: [patroni, /gaia/patroni.yaml]
  environment:
    PGDATA: /home/postgres/pgdata/data
    PATRONICTL_CONFIG_FILE: /gaia/patroni.yaml
  secrets: [database-replicator]
  networks: [default, etcd]
  depends_on: [etcd-1, etcd-2, etcd-3]

x-after-setup: &after-setup
  migrate: {condition: service_completed_successfully}
  topology: {condition: service_completed_successfully}

# Clients get the addresses of all servers. They use any RabbitMQ node, and the PostgreSQL server that accepts writes.
services:
  # Start all nodes at the same time. A node that finds no peers would form its own cluster after a while.
  rabbitmq-1:
    extends: *node
    hostname: rabbitmq-1
    networks: *all-under-one-name
    volumes: [rabbitmq-1:/var/lib/rabbitmq, ./rabbitmq/cluster.conf:/etc/rabbitmq/conf.d/50-cluster.conf:ro]
    ports:
      - 127.0.0.1:${AMQPS_PORT:-5671}:5671
      - 127.0.0.1:${MANAGEMENT_PORT:-15671}:15671

  rabbitmq-2:
    extends: *node
    hostname: rabbitmq-2
    networks: *all-under-one-name
    volumes: [rabbitmq-2:/var/lib/rabbitmq, ./rabbitmq/cluster.conf:/etc/rabbitmq/conf.d/50-cluster.conf:ro]
    ports: ["127.0.0.1:${AMQPS_PORT_2:-5672}:5671"]

  rabbitmq-3:
    extends: *node
    hostname: rabbitmq-3
    networks: *all-under-one-name
    volumes: [rabbitmq-3:/var/lib/rabbitmq, ./rabbitmq/cluster.conf:/etc/rabbitmq/conf.d/50-cluster.conf:ro]
    ports: ["127.0.0.1:${AMQPS_PORT_3:-5673}:5671"]

  etcd-1:
    <<: *etcd
    command: [etcd, --name=etcd-1, --advertise-client-urls=http://etcd-1:2379, --initial-advertise-peer-urls=http://etcd-1:2380]
    volumes: [etcd-1:/data]

  etcd-2:
    <<: *etcd
    command: [etcd, --name=etcd-2, --advertise-client-urls=http://etcd-2:2379, --initial-advertise-peer-urls=http://etcd-2:2380]
    volumes: [etcd-2:/data]

  etcd-3:
    <<: *etcd
    command: [etcd, --name=etcd-3, --advertise-client-urls=http://etcd-3:2379, --initial-advertise-peer-urls=http://etcd-3:2380]
    volumes: [etcd-3:/data]

  postgres-1:
    <<: *patroni
    hostname: postgres-1
    volumes: [postgres-1:/home/postgres/pgdata, ./postgresql/patroni.yaml:/gaia/patroni.yaml:ro]

  postgres-2:
    <<: *patroni
    hostname: postgres-2
    volumes: [postgres-2:/home/postgres/pgdata, ./postgresql/patroni.yaml:/gaia/patroni.yaml:ro]

  postgres-3:
    <<: *patroni
    hostname: postgres-3
    volumes: [postgres-3:/home/postgres/pgdata, ./postgresql/patroni.yaml:/gaia/patroni.yaml:ro]

  # One node. While it is down, only the jobs that need files wait.
  store:
    extends: {file: services.yaml, service: store}

  migrate:
    extends: {file: services.yaml, service: migrate}
    environment:
      GAIA_DATABASE_URL: "postgres://gaia_owner@postgres-1,postgres-2,postgres-3/gaia\
        ?target_session_attrs=read-write&sslmode=verify-full&sslrootcert=/run/secrets/ca.pem"
    depends_on:
      postgres-1: {condition: service_healthy}
      postgres-2: {condition: service_healthy}
      postgres-3: {condition: service_healthy}

  topology:
    extends: {file: services.yaml, service: topology}
    environment:
      GAIA_AMQP_URL: amqps://gaia-admin@rabbitmq-1,rabbitmq-2,rabbitmq-3/gaia?cacertfile=/run/secrets/ca.pem
    # Wait for all three nodes: a quorum queue gets members only on nodes that are running when it is declared.
    depends_on:
      rabbitmq-1: {condition: service_healthy}
      rabbitmq-2: {condition: service_healthy}
      rabbitmq-3: {condition: service_healthy}

  dispatcher:
    extends: {file: services.yaml, service: dispatcher}
    environment:
      GAIA_AMQP_URL: amqps://gaia-dispatcher@rabbitmq-1,rabbitmq-2,rabbitmq-3/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_DATABASE_URL: "postgres://gaia_dispatcher@postgres-1,postgres-2,postgres-3/gaia\
        ?target_session_attrs=read-write&sslmode=verify-full&sslrootcert=/run/secrets/ca.pem"
    depends_on: *after-setup

  web:
    extends: {file: services.yaml, service: web}
    environment:
      GAIA_AMQP_URL: amqps://gaia-web@rabbitmq-1,rabbitmq-2,rabbitmq-3/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_DATABASE_URL: "postgres://gaia_web@postgres-1,postgres-2,postgres-3/gaia\
        ?target_session_attrs=read-write&sslmode=verify-full&sslrootcert=/run/secrets/ca.pem"
    depends_on: *after-setup

  gateway:
    extends: {file: services.yaml, service: gateway}
    environment:
      GAIA_DATABASE_URL: "postgres://gaia_web@postgres-1,postgres-2,postgres-3/gaia\
        ?target_session_attrs=read-write&sslmode=verify-full&sslrootcert=/run/secrets/ca.pem"
    ports:
      - 127.0.0.1:${GATEWAY_PORT:-8000}:8000
      - 127.0.0.1:${GATEWAY_STATS_PORT:-8404}:8404
    depends_on: *after-setup

  worker:
    extends: {file: services.yaml, service: worker}
    environment: &worker-environment
      # With the default of 30 s, workers would cancel their running jobs just before a failover ends.
      GAIA_WORKER_LEASE_MS: 60000
      GAIA_AMQP_URL: amqps://gaia-worker@rabbitmq-1,rabbitmq-2,rabbitmq-3/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_DATABASE_URL: "postgres://gaia_worker@postgres-1,postgres-2,postgres-3/gaia\
        ?target_session_attrs=read-write&sslmode=verify-full&sslrootcert=/run/secrets/ca.pem"
    depends_on: &after-store
      <<: *after-setup
      store: {condition: service_healthy}

  browser:
    extends: {file: services.yaml, service: browser}
    environment: *worker-environment
    depends_on: *after-store

  doctor:
    extends: {file: services.yaml, service: doctor}
    profiles: [doctor]
    environment:
      GAIA_AMQP_URL: amqps://gaia-monitor@rabbitmq-1,rabbitmq-2,rabbitmq-3/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_MANAGEMENT_URL: https://rabbitmq-1:15671
      GAIA_DATABASE_URL: "postgres://gaia_monitor@postgres-1,postgres-2,postgres-3/gaia\
        ?target_session_attrs=primary&sslmode=verify-full&sslrootcert=/run/secrets/ca.pem"
    depends_on: *after-setup

  admin:
    extends: {file: services.yaml, service: admin}
    profiles: [admin]
    environment:
      GAIA_AMQP_URL: amqps://gaia-admin@rabbitmq-1,rabbitmq-2,rabbitmq-3/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_DATABASE_URL: "postgres://gaia_operator@postgres-1,postgres-2,postgres-3/gaia\
        ?target_session_attrs=primary&sslmode=verify-full&sslrootcert=/run/secrets/ca.pem"

  prometheus:
    extends: {file: services.yaml, service: prometheus}
    profiles: [observability]
    ports: ["127.0.0.1:9090:9090"]

networks:
  # etcd asks for no password, and its data controls the database servers. So only they can reach it.
  etcd: {internal: true}

volumes:
  rabbitmq-1:
  rabbitmq-2:
  rabbitmq-3:
  etcd-1:
  etcd-2:
  etcd-3:
  postgres-1:
  postgres-2:
  postgres-3:
  store:
  prometheus:
