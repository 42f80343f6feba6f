# See docs/how-to/kubernetes.md. Helm refuses a value that values.schema.json does not know.

# Built from docker/Dockerfile. Without a tag, it has the chart's appVersion.
image:
  repository: gaia-fleet
  # tag: 0.1.0
  # pullPolicy: Always

# Write no password into a URL, and no other secret into these values. Each is in a Secret of yours.
database:
  url: ""  # postgres://gaia@db.example/gaia?sslmode=verify-full&sslrootcert=/etc/gaia/ca.pem
  password: {name: gaia, key: database-password}
amqp:
  url: ""  # amqps://gaia@broker.example/gaia?cacertfile=/etc/gaia/ca.pem
  password: {name: gaia, key: amqp-password}

# The root `data` of gaia web and of the workers of the kind builtin (docs/how-to/sharing-files.md). The bucket must exist. Without a URL,
# there is no such root. Those in settings.file.roots are added.
bucket:
  url: ""  # s3://BUCKET/PREFIX
  # endpoint: https://store.example  # without it, Amazon S3
  # region: eu-central-1
  # caFile: /etc/gaia/ca.pem
  accessKey: {name: gaia, key: s3-access-key}
  secretKey: {name: gaia, key: s3-secret-key}

# For the migration and all Swift processes: the content of gaia.yaml (docs/reference/settings.md), and files in /etc/gaia.
settings: {}
#  log: {format: json}
secretFiles: {}
#  ca.pem: {name: gaia, key: ca.pem}

# For all pods. You can also set affinity, env, envFrom, imagePullSecrets, nodeSelector, podAnnotations, podLabels,
# priorityClassName, tolerations, volumeMounts and volumes.
defaults:
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  podSecurityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    seccompProfile: {type: RuntimeDefault}
  securityContext:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL]}

# The migration, the dispatcher, web and each worker can override `database`, `amqp`, `settings`, `secretFiles` and all that is
# under `defaults`. Maps are merged, and lists are replaced. All but the migration can also have `replicas` (2 by default) and
# `serviceAccountName`. With separate roles (docs/how-to/hardening.md), the migration needs gaia_owner and gaia-admin:
#   dispatcher:
#     database: {url: "postgres://gaia_dispatcher@db.example/gaia", password: {name: gaia, key: database-dispatcher}}

migration:
  # Creates a token with the role admin, in the Secret RELEASE-first-token.
  firstToken: true

dispatcher: {}

web:
  service:
    type: ClusterIP
    # annotations: {}
    # clusterIP: None
  # ingress:
  #   host: fleet.example
  #   className: traefik
  #   tlsSecretName: fleet-tls  # without it, your controller must add TLS, or tokens travel in plain text
  #   annotations: {}

# Each entry is a Deployment. To remove this one, set it to null.
workers:
  builtin: {kind: builtin}
  # browser:
  #   kind: builtin
  #   image: {repository: registry.example/gaia-fleet-browser}
  #   subsystems: [browser]
  #   resources: {limits: {memory: 3Gi}}
  #   podSecurityContext: {seccompProfile: {type: Unconfined}}  # Chromium's sandbox needs namespaces
  #   volumes: [{name: shm, emptyDir: {medium: Memory}}]
  #   volumeMounts: [{name: shm, mountPath: /dev/shm}]
  # video:
  #   kind: pull                    # builtin: gaia worker; swift: your Swift service; pull: your pull worker
  #   image: {repository: registry.example/video, tag: 1.4.0}
  #   command: [gaia-fleet]         # command and args: only for swift and pull
  #   args: [worker, "app:fleet", --health-listen, "0.0.0.0:8081"]
  #   subsystems: [video]
  #   grants: ["enqueue:mail"]      # only for pull: what its token can do besides serving its subsystems
  #   readinessProbe:               # probes and the grace period: only for pull
  #     httpGet: {path: /health, port: 8081}
  #   terminationGracePeriodSeconds: 40
  #   autoscaling:                  # instead of replicas
  #     minReplicas: 0              # 0 needs KEDA
  #     maxReplicas: 10
  #     jobsPerReplica: 8           # about 80 % of a worker's slots
  #     keda: {prometheusURL: "http://prometheus.monitoring.svc:9090"}  # without it, you need prometheus-adapter

# These need the Prometheus Operator.
monitoring:
  podMonitor: false
  rules: false
  # The labels by which your Prometheus selects them.
  labels: {}
