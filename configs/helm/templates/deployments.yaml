{{- range omit (include "gaia.parts" . | fromYaml) "migration" }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "gaia.metadata" (dict "root" $ "name" .name "from" (list . (dict "labels" .selector))) }}
spec:
  {{- if not .autoscaling }}
  replicas: {{ dig "replicas" 2 . }}
  {{- end }}
  selector:
    matchLabels: {{- toYaml .selector | nindent 6 }}
  {{- /* One by one: an old pod stops only when a new one has been ready for a while. */}}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  minReadySeconds: 10
  template: {{- include "gaia.pod" (dict "root" $ "part" .) | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "gaia.metadata" (dict "root" $ "name" .name "from" (list .)) }}
spec:
  maxUnavailable: 1
  {{- /* While the database is down, no pod is ready. That must not block the drain of a node. */}}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- toYaml .selector | nindent 6 }}
{{- end }}
