{{- define "gaia.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Merges a list of maps into JSON; the last one wins. Kubernetes accepts only strings, so numbers and booleans are converted. */}}
{{- define "gaia.strings" -}}
{{- $strings := dict }}
{{- range compact . }}
  {{- range $key, $value := . }}
    {{- $_ := set $strings $key (kindIs "string" $value | ternary $value (toJson $value)) }}
  {{- end }}
{{- end }}
{{- toJson $strings }}
{{- end }}

{{/* The metadata of each object. Takes the root, a name, and `from`: a list of maps that can have `labels` and `annotations`. */}}
{{- define "gaia.metadata" -}}
{{- $labels := list .root.Values.commonLabels (include "gaia.labels" .root | fromYaml) }}
{{- $annotations := list .root.Values.commonAnnotations }}
{{- range .from }}
  {{- $labels = append $labels .labels }}
  {{- $annotations = append $annotations .annotations }}
{{- end -}}
metadata:
  name: {{ quote .name }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{- include "gaia.strings" $labels | fromJson | toYaml | nindent 4 }}
  {{- with include "gaia.strings" $annotations | fromJson }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{/* Refuses the labels and annotations that belong to the chart or to Kubernetes. Takes a map as `value`, and its `path`. */}}
{{- define "gaia.checkMetadata" -}}
{{- $selected := "^(app[.]kubernetes[.]io/(name|instance|component|managed-by)|pod-template-hash|(batch[.]kubernetes[.]io/)?(job-name|controller-uid))$" }}
{{- range $member, $map := omit .value "settings" "global" }}
  {{- if kindIs "map" $map }}
    {{- $path := append $.path $member }}
    {{- range $key, $_ := $map }}
      {{- if and (has $member (list "labels" "podLabels" "commonLabels")) (regexMatch $selected $key) }}
        {{- fail (printf "%s: selectors depend on the label %s, so you cannot set it; use another key" (join "." $path) $key) }}
      {{- else if hasPrefix "helm.sh/hook" $key }}
        {{- fail (printf "%s: you cannot set %s; use migration.hook" (join "." $path) $key) }}
      {{- else if eq $key "gaia-fleet/settings" }}
        {{- fail (printf "%s: you cannot set %s; use settings" (join "." $path) $key) }}
      {{- end }}
    {{- end }}
    {{- include "gaia.checkMetadata" (dict "value" $map "path" $path) }}
  {{- end }}
{{- end }}
{{- end }}
