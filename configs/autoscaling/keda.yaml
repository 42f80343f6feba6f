# Scales the workers of kubernetes/fleet.yaml from 0 to 10 with KEDA. Use this file or hpa.yaml, not both. See docs/scaling.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: worker
  namespace: gaia
spec:
  scaleTargetRef: {name: worker}
  minReplicaCount: 0
  maxReplicaCount: 10
  pollingInterval: 10
  # Seconds without work before the last worker stops.
  cooldownPeriod: 300
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # Longer than a usual job takes.
        scaleDown: {stabilizationWindowSeconds: 300}
  triggers:
    - type: prometheus
      metricType: AverageValue
      metadata:
        serverAddress: http://prometheus.monitoring.svc:9090
        # Name all subsystems that these workers serve. Each has its own slots, so the busiest decides.
        query: max(subsystem:gaia_wanted_slots{subsystem=~"api|file|gaia|network"})
        # 80 % of a worker's slots.
        threshold: "160"
        # A missing metric must not count as 0.
        ignoreNullValues: "false"
