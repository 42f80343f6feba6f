{{- include "gaia.checkMigration" . }}
{{- if .Values.migration.enabled }}
{{- include "gaia.checkMigrationAccount" . }}
{{- $part := (include "gaia.parts" . | fromYaml).migration }}
{{- $steps := include "gaia.migrationSteps" . | fromYaml }}

{{- /* The script, and the Secrets that it can read and write. */}}
{{- $script := list (.Files.Get "migrate.sh") }}
{{- range $name, $map := dict "labels" .Values.commonLabels "annotations" .Values.commonAnnotations }}
  {{- $script = append $script (printf "%s='%s'" $name (include "gaia.strings" (list $map) | replace "'" "'\\''")) }}
{{- end }}
{{- $secrets := list (print .Release.Name "-metrics-token") }}
{{- $script = concat $script (list (print "metrics_token " (first $secrets))) $steps.subsystems }}
{{- range $steps.tokens }}
  {{- $secrets = append $secrets .secret }}
  {{- $script = append $script (join " " (list .function .secret .options)) }}
{{- end }}
{{- if or .Values.commonLabels .Values.commonAnnotations }}
  {{- range $secrets }}{{ $script = append $script (print "update_metadata " .) }}{{ end }}
{{- end }}
{{- /* Kubernetes turns $$ into $, and would otherwise expand $(NAME). */}}
{{- $_ := set $part "command" (list "bash" "-c" (join "\n" $script | replace "$" "$$")) }}
{{- $pod := include "gaia.pod" (dict "root" $ "part" $part) }}

{{- /* The Job's name, and the annotations of the Job and of its rights. */}}
{{- $isHook := dig "hook" "enabled" true $part }}
{{- $name := $part.name }}
{{- $job := dict }}
{{- $rights := dict }}
{{- if $isHook }}
  {{- $events := dig "hook" "events" (list "pre-install" "pre-upgrade" "pre-rollback") $part | join "," }}
  {{- $weight := dig "hook" "weight" 0 $part | int }}
  {{- $job = dict "helm.sh/hook" $events "helm.sh/hook-weight" $weight "helm.sh/hook-output-log-policy" "hook-failed" }}
  {{- $rights = dict "helm.sh/hook" $events "helm.sh/hook-weight" (sub $weight 1) "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- else }}
  {{- /* A Job cannot be changed, so each upgrade needs a new name. With `helm template`, the revision is always 1. */}}
  {{- $name = print (trunc 54 $name) "-" (print .Release.Revision $pod | sha256sum | trunc 8) }}
{{- end }}
{{- $rights = dict "annotations" $rights }}
{{- if $part.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "gaia.metadata" (dict "root" $ "name" $part.serviceAccount.name "from" (list $part $part.serviceAccount $rights)) }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "gaia.metadata" (dict "root" $ "name" $part.name "from" (list $part $rights)) }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson $secrets }}, verbs: [get, create, patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "gaia.metadata" (dict "root" $ "name" $part.name "from" (list $part $rights)) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $part.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ quote $part.serviceAccount.name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
{{ include "gaia.metadata" (dict "root" $ "name" $name "from" (list $part (dict "annotations" $job))) }}
spec:
  backoffLimit: {{ dig "backoffLimit" 1 $part | int }}
  {{- with $part.activeDeadlineSeconds }}
  activeDeadlineSeconds: {{ int . }}
  {{- end }}
  {{- if $isHook }}
  {{- /* A hook stays for a day, so that you can read its log. A plain Job must stay, or Argo CD and Flux would create it again. */}}
  ttlSecondsAfterFinished: 86400
  {{- end }}
  template: {{- $pod | nindent 4 }}
{{- end }}
