{{- with .Values.monitoring }}
{{- if and .labels (not (or .podMonitor .rules)) }}{{ fail "monitoring.labels needs monitoring.podMonitor or monitoring.rules" }}{{ end }}
{{- end }}
{{- $metadata := include "gaia.metadata" (dict "root" $ "name" .Release.Name "from" (list .Values.monitoring)) }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ $metadata }}
spec:
  selector:
    matchLabels: {{- include "gaia.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      interval: 15s
      authorization:
        credentials: {name: {{ .Release.Name }}-metrics-token, key: token}
      relabelings:
        {{- /* The alerts and dashboards expect this name. */}}
        - {targetLabel: job, replacement: gaia}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ $metadata }}
spec:
  groups:
    {{- /* These files are links to configs/prometheus. */}}
    {{- range list "rules/alerts.yml" "rules/autoscaling.yml" }}
    {{- ($.Files.Get . | fromYaml).groups | required (print "the chart needs the link " . " to configs/prometheus") | toYaml | nindent 4 }}
    {{- end }}
{{- end }}
