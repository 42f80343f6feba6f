# A fleet for development: `docker compose up` prints its addresses. See docs/how-to/containers.md.
#
# The passwords are public, and nothing uses TLS. For production, use docker/compose.production.yaml.
name: gaia-development

x-servers: &servers
  GAIA_AMQP_URL: amqp://gaia:gaia@rabbitmq/
  GAIA_DATABASE_URL: postgres://gaia:gaia@postgres/gaia
  GAIA_FEATURES_OFF: gateway

services:
  # `gaia up` migrates the schema, and runs a dispatcher, the HTTP API and the dashboard.
  fleet:
    image: ${GAIA_IMAGE:-gaia-fleet}
    build: {context: ., dockerfile: docker/Dockerfile}
    # It prints the addresses that it listens on. sed replaces them with the published ones, and adds those of the broker.
    entrypoint: [tini, --, bash, -c]
    command:
      - |
        exec gaia up 2> >(sed -u >&2 "
          s/0.0.0.0:8080/127.0.0.1:${WEB_PORT:-8080}/
          s/0.0.0.0:9464/127.0.0.1:${ADMIN_PORT:-9464}/g
          /^In a browser/a RabbitMQ's management UI: $$GAIA_PAGES_MANAGEMENT_URL (user gaia, password gaia)
          /^In another terminal/a \\  export GAIA_AMQP_URL='amqp://gaia:gaia@127.0.0.1:${AMQP_PORT:-5672}/'")
    environment:
      <<: *servers
      GAIA_HTTP_LISTEN: 0.0.0.0:8080
      GAIA_ADMIN_LISTEN: 0.0.0.0:9464
      GAIA_ADMIN_TOKEN: gaia-development
      GAIA_MANAGEMENT_URL: http://rabbitmq:15672
      GAIA_PAGES_MANAGEMENT_URL: http://127.0.0.1:${MANAGEMENT_PORT:-15672}
      # The other subsystems are left to the service `worker`.
      GAIA_WORKER_SUBSYSTEMS: gaia
      # For `gaia file`, and for the files on the page of a job.
      GAIA_FILE_ROOTS: data=/srv/files
    volumes: [files:/srv/files]
    ports: ["127.0.0.1:${WEB_PORT:-8080}:8080", "127.0.0.1:${ADMIN_PORT:-9464}:9464"]
    stop_grace_period: 40s
    depends_on:
      rabbitmq: {condition: service_healthy}
      postgres: {condition: service_healthy}

  # Serves all built-in subsystems. For more workers: docker compose up --scale worker=4
  worker:
    image: ${GAIA_BROWSER_IMAGE:-gaia-fleet-browser}
    build: {context: ., dockerfile: docker/Dockerfile, target: browser}
    command: [worker]
    environment:
      <<: *servers
      GAIA_FILE_ROOTS: data=/srv/files
      GAIA_PROCESS_COMMANDS: |
        echo: {run: [/usr/bin/echo, -n, "{text}"], values: {text: text}}
        fail: {run: [/usr/bin/false]}
        seq: {run: [/usr/bin/seq, "{last}"], values: {last: integer}}
        sleep: {run: [/usr/bin/sleep, "{seconds}"], values: {seconds: number}}
        uname: {run: [/usr/bin/uname]}
        upper: {run: [/usr/bin/tr, a-z, A-Z]}
      # Docker Desktop's kernel can lack Landlock. Remove this line if you add a command that reads files.
      GAIA_PROCESS_REQUIRE_LANDLOCK: "false"
      # Jobs can reach public addresses and these hosts. Add your own services.
      GAIA_API_ALLOW: &hosts fleet,rabbitmq
      GAIA_BROWSER_ALLOW: *hosts
      GAIA_NETWORK_ALLOW: *hosts
      # The default is public, like the passwords. Set your own before you save the sign-in of a real account.
      GAIA_BROWSER_SIGN_IN_KEY: ${GAIA_BROWSER_SIGN_IN_KEY:-gaia-development-key-for-sign-ins}
      GAIA_LOG_LEVEL: notice
    volumes: [files:/srv/files]
    # Chromium's sandbox needs namespaces, which Docker's default seccomp profile forbids.
    security_opt: [seccomp=unconfined]
    shm_size: 1gb
    stop_grace_period: 40s
    depends_on:
      fleet: {condition: service_healthy}

  rabbitmq:
    image: ${RABBITMQ_IMAGE:-docker.io/library/rabbitmq:4.0.9-management}
    # The broker finds its data by its host name.
    hostname: rabbitmq
    environment: {RABBITMQ_DEFAULT_USER: gaia, RABBITMQ_DEFAULT_PASS: gaia}
    ports: ["127.0.0.1:${AMQP_PORT:-5672}:5672", "127.0.0.1:${MANAGEMENT_PORT:-15672}:15672"]
    volumes: [rabbitmq:/var/lib/rabbitmq]
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/5672"], interval: 2s, retries: 60}
    stop_grace_period: 30s
    attach: false

  postgres:
    image: docker.io/library/postgres:17.7
    environment: {POSTGRES_USER: gaia, POSTGRES_PASSWORD: gaia}
    volumes: [postgres:/var/lib/postgresql/data]
    healthcheck: {test: [CMD, pg_isready, --host=127.0.0.1, --username=gaia], interval: 2s, retries: 60}
    stop_grace_period: 30s
    attach: false

volumes:
  files:
  postgres:
  rabbitmq:
