# The whole fleet on one machine, for production: with TLS, secrets, and few rights for each process.
#
#     docker/make-secrets
#     docker compose -f docker/compose.production.yaml up --wait
#
# See docs/how-to/containers.md.
name: gaia

include: [secrets.yaml]

x-after-setup: &after-setup
  migrate: {condition: service_completed_successfully}
  topology: {condition: service_completed_successfully}

# The URLs have no passwords. They are in files, see services.yaml.
services:
  rabbitmq:
    extends: {file: services.yaml, service: rabbitmq}
    # The node's name contains the host name, and the data directory belongs to the node. So do not change it.
    hostname: rabbitmq
    volumes: [rabbitmq:/var/lib/rabbitmq]
    ports:
      - 127.0.0.1:${AMQPS_PORT:-5671}:5671
      - 127.0.0.1:${MANAGEMENT_PORT:-15671}:15671

  postgres:
    extends: {file: services.yaml, service: postgres}
    volumes: [postgres:/var/lib/postgresql/data]

  store:
    extends: {file: services.yaml, service: store}

  migrate:
    extends: {file: services.yaml, service: migrate}
    environment:
      GAIA_DATABASE_URL: postgres://gaia_owner@postgres/gaia?sslmode=verify-full&sslrootcert=/run/secrets/ca.pem
    depends_on:
      postgres: {condition: service_healthy}

  topology:
    extends: {file: services.yaml, service: topology}
    environment:
      GAIA_AMQP_URL: amqps://gaia-admin@rabbitmq/gaia?cacertfile=/run/secrets/ca.pem
    depends_on:
      rabbitmq: {condition: service_healthy}

  dispatcher:
    extends: {file: services.yaml, service: dispatcher}
    environment:
      GAIA_AMQP_URL: amqps://gaia-dispatcher@rabbitmq/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_DATABASE_URL: postgres://gaia_dispatcher@postgres/gaia?sslmode=verify-full&sslrootcert=/run/secrets/ca.pem
    depends_on: *after-setup

  web:
    extends: {file: services.yaml, service: web}
    environment:
      GAIA_AMQP_URL: amqps://gaia-web@rabbitmq/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_DATABASE_URL: postgres://gaia_web@postgres/gaia?sslmode=verify-full&sslrootcert=/run/secrets/ca.pem
    depends_on: *after-setup

  gateway:
    extends: {file: services.yaml, service: gateway}
    environment:
      GAIA_DATABASE_URL: postgres://gaia_web@postgres/gaia?sslmode=verify-full&sslrootcert=/run/secrets/ca.pem
    ports:
      - 127.0.0.1:${GATEWAY_PORT:-8000}:8000
      - 127.0.0.1:${GATEWAY_STATS_PORT:-8404}:8404
    depends_on: *after-setup

  worker:
    extends: {file: services.yaml, service: worker}
    environment: &worker-environment
      GAIA_AMQP_URL: amqps://gaia-worker@rabbitmq/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_DATABASE_URL: postgres://gaia_worker@postgres/gaia?sslmode=verify-full&sslrootcert=/run/secrets/ca.pem
    depends_on: &after-store
      <<: *after-setup
      store: {condition: service_healthy}

  browser:
    extends: {file: services.yaml, service: browser}
    environment: *worker-environment
    depends_on: *after-store

  load:
    extends: {file: services.yaml, service: load}
    profiles: [load]
    environment:
      GAIA_AMQP_URL: amqps://gaia-producer@rabbitmq/gaia?cacertfile=/run/secrets/ca.pem
    depends_on: *after-setup

  doctor:
    extends: {file: services.yaml, service: doctor}
    profiles: [doctor]
    environment:
      GAIA_AMQP_URL: amqps://gaia-monitor@rabbitmq/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_MANAGEMENT_URL: https://rabbitmq:15671
      GAIA_DATABASE_URL: postgres://gaia_monitor@postgres/gaia?sslmode=verify-full&sslrootcert=/run/secrets/ca.pem
    depends_on: *after-setup

  admin:
    extends: {file: services.yaml, service: admin}
    profiles: [admin]
    environment:
      GAIA_AMQP_URL: amqps://gaia-admin@rabbitmq/gaia?cacertfile=/run/secrets/ca.pem
      GAIA_DATABASE_URL: postgres://gaia_operator@postgres/gaia?sslmode=verify-full&sslrootcert=/run/secrets/ca.pem

  prometheus:
    extends: {file: services.yaml, service: prometheus}
    profiles: [observability]
    ports: ["127.0.0.1:9090:9090"]

  grafana:
    extends: {file: services.yaml, service: grafana}
    profiles: [observability]
    ports: ["127.0.0.1:3000:3000"]
    depends_on: [prometheus]

volumes:
  rabbitmq:
  postgres:
  store:
  prometheus:
  grafana:
