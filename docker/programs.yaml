# Adds a worker for process jobs to compose.production.yaml. It is root, with only the capabilities that it needs to start each
# program as a separate user, and to keep the permissions of the files that it replaces. Only root can read its secrets.
services:
  programs:
    extends: {file: compose.production.yaml, service: worker}
    user: "0:0"
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]
    tmpfs: !override ["/run/gaia:mode=0700"]
    # The files of programs are copied there, and can be larger than the memory.
    volumes: [/tmp]
    environment:
      GAIA_WORKER_SUBSYSTEMS: process
      GAIA_PROCESS_COMMANDS: |
        sort: {run: [/usr/bin/sort]}
      GAIA_ADMIN_TOKEN_FILE: /run/gaia/admin-token
      GAIA_AMQP_PASSWORD_FILE: /run/gaia/amqp-password
      GAIA_DATABASE_PASSWORD_FILE: /run/gaia/database-password
      GAIA_S3_SECRET_KEY_FILE: /run/gaia/store-secret
    secrets: !override
      - ca.pem
      - {source: admin-token, target: /run/gaia/admin-token}
      - {source: amqp-worker, target: /run/gaia/amqp-password}
      - {source: database-worker, target: /run/gaia/database-password}
      - {source: store-secret, target: /run/gaia/store-secret}
