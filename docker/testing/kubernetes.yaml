# Used by the scenario `kubernetes` of docker/test: the servers of services.yaml, and a volume that the workers share.
# The servers keep no data, so do not use them for anything else. Without their requests, they get no processor time on a busy node.
apiVersion: v1
kind: Service
metadata: {name: rabbitmq}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/component: rabbitmq}
  ports: [{port: 5671}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: rabbitmq}
spec:
  selector:
    matchLabels: {app.kubernetes.io/component: rabbitmq}
  template:
    metadata:
      labels: {app.kubernetes.io/component: rabbitmq}
    spec:
      # The token's directory would be inside /run/secrets.
      automountServiceAccountToken: false
      containers:
        - name: rabbitmq
          image: BROKER-IMAGE
          command: [bash, /gaia/start]
          resources: {requests: {cpu: 400m}}
          readinessProbe:
            tcpSocket: {port: 5671}
          volumeMounts:
            - {name: files, mountPath: /gaia}
            - {name: files, mountPath: /etc/rabbitmq/conf.d/20-fleet.conf, subPath: rabbitmq.conf}
            - {name: files, mountPath: /etc/rabbitmq/advanced.config, subPath: advanced.config}
            - {name: files, mountPath: /etc/rabbitmq/conf.d/30-tls.conf, subPath: tls.conf}
            - {name: files, mountPath: /etc/rabbitmq/conf.d/40-container.conf, subPath: container.conf}
            - {name: secrets, mountPath: /run/secrets}
            - {name: secrets, mountPath: /etc/gaia/tls/ca.pem, subPath: ca.pem}
            - {name: secrets, mountPath: /etc/gaia/tls/broker.pem, subPath: rabbitmq.pem}
            - {name: secrets, mountPath: /etc/gaia/tls/broker-key.pem, subPath: rabbitmq-key.pem}
      volumes:
        - {name: files, configMap: {name: rabbitmq}}
        - {name: secrets, secret: {secretName: servers}}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/component: postgres}
  ports: [{port: 5432}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: postgres}
spec:
  selector:
    matchLabels: {app.kubernetes.io/component: postgres}
  template:
    metadata:
      labels: {app.kubernetes.io/component: postgres}
    spec:
      automountServiceAccountToken: false
      containers:
        - name: postgres
          image: docker.io/timescale/timescaledb:2.19.3-pg17
          # PostgreSQL requires that only its own user can read the key.
          command: [bash, -c, 'install -o postgres -m 600 /run/secrets/postgres-key.pem /run/gaia && exec docker-entrypoint.sh "$@"', bash]
          args:
            - postgres
            - --ssl=on
            - --ssl_cert_file=/run/secrets/postgres.pem
            - --ssl_key_file=/run/gaia/postgres-key.pem
            - --shared_buffers=256MB
          env:
            - {name: POSTGRES_DB, value: gaia}
            - {name: POSTGRES_PASSWORD_FILE, value: /run/secrets/database-superuser}
          resources: {requests: {cpu: 400m}}
          readinessProbe:
            tcpSocket: {port: 5432}
          volumeMounts:
            - {name: files, mountPath: /gaia}
            - {name: files, mountPath: /docker-entrypoint-initdb.d/100-fleet.sh, subPath: first-start.sh}
            - {name: secrets, mountPath: /run/secrets}
            - {name: run, mountPath: /run/gaia}
      volumes:
        - {name: files, configMap: {name: postgres, defaultMode: 0555}}
        - {name: secrets, secret: {secretName: servers}}
        - {name: run, emptyDir: {medium: Memory}}
---
apiVersion: v1
kind: Secret
metadata: {name: store}
stringData: {access-key: gaia}
---
apiVersion: v1
kind: Service
metadata: {name: store}
spec:
  selector: {app.kubernetes.io/component: store}
  ports: [{port: 8333}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: store}
spec:
  selector:
    matchLabels: {app.kubernetes.io/component: store}
  template:
    metadata:
      labels: {app.kubernetes.io/component: store}
    spec:
      automountServiceAccountToken: false
      containers:
        - name: store
          image: docker.io/chrislusf/seaweedfs:4.18
          command: [sh, /gaia/start]
          readinessProbe:
            exec: {command: [test, -e, /tmp/ready]}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m}
          volumeMounts:
            - {name: files, mountPath: /gaia}
            - {name: secrets, mountPath: /run/secrets}
            - {name: data, mountPath: /data}
      volumes:
        - {name: files, configMap: {name: store}}
        - {name: secrets, secret: {secretName: servers}}
        - {name: data, emptyDir: {}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
