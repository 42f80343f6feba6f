# Scales the workers of kubernetes/fleet.yaml from 1 to 10 without KEDA. See docs/scaling.md.
#
# It needs prometheus-adapter with this rule:
#   externalRules:
#     - seriesQuery: 'subsystem:gaia_wanted_slots'
#       resources: {namespaced: false}
#       name: {as: gaia_wanted_slots}
#       metricsQuery: 'max(<<.Series>>{<<.LabelMatchers>>})'
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: worker
  namespace: gaia
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: worker}
  minReplicas: 1
  maxReplicas: 10
  behavior:
    # Longer than a usual job takes.
    scaleDown: {stabilizationWindowSeconds: 300}
  metrics:
    - type: External
      external:
        metric:
          name: gaia_wanted_slots
          # Name all subsystems that these workers serve.
          selector:
            matchExpressions:
              - {key: subsystem, operator: In, values: [api, file, gaia, network]}
        # 80 % of a worker's slots.
        target: {type: AverageValue, averageValue: "160"}
