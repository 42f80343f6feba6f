# The secrets. make-secrets creates the files. In a container, each is mounted as /run/secrets/NAME.
secrets:
  ca.pem: {file: "${GAIA_SECRETS:-./secrets}/ca.pem"}
  rabbitmq.pem: {file: "${GAIA_SECRETS:-./secrets}/rabbitmq.pem"}
  rabbitmq-key.pem: {file: "${GAIA_SECRETS:-./secrets}/rabbitmq-key.pem"}
  postgres.pem: {file: "${GAIA_SECRETS:-./secrets}/postgres.pem"}
  postgres-key.pem: {file: "${GAIA_SECRETS:-./secrets}/postgres-key.pem"}
  rabbitmq-definitions.json: {file: "${GAIA_SECRETS:-./secrets}/rabbitmq-definitions.json"}
  erlang-cookie: {file: "${GAIA_SECRETS:-./secrets}/erlang-cookie"}
  amqp-admin: {file: "${GAIA_SECRETS:-./secrets}/amqp-admin"}
  amqp-dispatcher: {file: "${GAIA_SECRETS:-./secrets}/amqp-dispatcher"}
  amqp-web: {file: "${GAIA_SECRETS:-./secrets}/amqp-web"}
  amqp-worker: {file: "${GAIA_SECRETS:-./secrets}/amqp-worker"}
  amqp-producer: {file: "${GAIA_SECRETS:-./secrets}/amqp-producer"}
  amqp-monitor: {file: "${GAIA_SECRETS:-./secrets}/amqp-monitor"}
  database-superuser: {file: "${GAIA_SECRETS:-./secrets}/database-superuser"}
  database-owner: {file: "${GAIA_SECRETS:-./secrets}/database-owner"}
  database-worker: {file: "${GAIA_SECRETS:-./secrets}/database-worker"}
  database-dispatcher: {file: "${GAIA_SECRETS:-./secrets}/database-dispatcher"}
  database-web: {file: "${GAIA_SECRETS:-./secrets}/database-web"}
  database-operator: {file: "${GAIA_SECRETS:-./secrets}/database-operator"}
  database-monitor: {file: "${GAIA_SECRETS:-./secrets}/database-monitor"}
  database-replicator: {file: "${GAIA_SECRETS:-./secrets}/database-replicator"}
  admin-token: {file: "${GAIA_SECRETS:-./secrets}/admin-token"}
  grafana-admin: {file: "${GAIA_SECRETS:-./secrets}/grafana-admin"}
  jwt-secret: {file: "${GAIA_SECRETS:-./secrets}/jwt-secret"}
