{{- range $worker := include "gaia.parts" . | fromYaml }}
{{- with .autoscaling }}
{{- if gt .minReplicas .maxReplicas }}{{ fail (print $worker.name ": minReplicas must not be above maxReplicas") }}{{ end }}
---
{{- if .keda }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
{{ include "gaia.metadata" (dict "root" $ "name" $worker.name "from" (list $worker)) }}
spec:
  scaleTargetRef: {name: {{ $worker.name }}}
  minReplicaCount: {{ .minReplicas }}
  maxReplicaCount: {{ .maxReplicas }}
  pollingInterval: 10
  triggers:
    - type: prometheus
      metricType: AverageValue
      metadata:
        serverAddress: {{ quote .keda.prometheusURL }}
        {{- /* Each subsystem has its own slots, so the busiest decides. */}}
        query: max(subsystem:gaia_wanted_slots{subsystem=~"{{ join "|" $worker.subsystems }}"})
        threshold: {{ int .jobsPerReplica | quote }}
        {{- /* A missing metric must not count as 0. */}}
        ignoreNullValues: "false"
{{- else }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
{{ include "gaia.metadata" (dict "root" $ "name" $worker.name "from" (list $worker)) }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $worker.name }}}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    {{- range $subsystem := $worker.subsystems }}
    - type: External
      external:
        metric:
          name: gaia_wanted_slots
          selector:
            matchLabels: {subsystem: {{ quote $subsystem }}}
        target: {type: AverageValue, averageValue: {{ int $worker.autoscaling.jobsPerReplica | quote }}}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
