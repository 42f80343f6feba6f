{{/* What the migration adds after the schema and the topology: `subsystems` as commands, and `tokens`. The Job and the notes use it. */}}
{{- define "gaia.migrationSteps" -}}
{{- $subsystems := list }}
{{- $tokens := list }}
{{- if dig "firstToken" true .Values.migration }}
  {{- $tokens = append $tokens (dict "function" "token" "secret" (print .Release.Name "-first-token") "options" "--role admin") }}
{{- end }}
{{- range $worker := include "gaia.parts" . | fromYaml }}
  {{- if has .kind (list "swift" "pull") }}
    {{- range .subsystems }}
      {{- $subsystems = append $subsystems (print "gaia subsystem add " . " --" $worker.kind) }}
    {{- end }}
  {{- end }}
  {{- if eq .kind "pull" }}
    {{- $grants := list }}
    {{- range .subsystems }}{{ $grants = append $grants (print "--grant work:" .) }}{{ end }}
    {{- range .grants }}{{ $grants = append $grants (print "--grant " (squote .)) }}{{ end }}
    {{- $tokens = append $tokens (dict "function" "worker_token" "secret" (print .name "-token") "options" (join " " $grants)) }}
  {{- end }}
{{- end }}
{{- toYaml (dict "subsystems" $subsystems "tokens" $tokens) }}
{{- end }}

{{/* Refuses values of the migration that would have no effect. Takes the root. */}}
{{- define "gaia.checkMigration" -}}
{{- with .Values.migration }}
  {{- if not .enabled }}
    {{- range $key, $_ := omit . "enabled" "firstToken" }}
      {{- fail (printf "migration.enabled is false; remove migration.%s" $key) }}
    {{- end }}
  {{- else if not (dig "hook" "enabled" true .) }}
    {{- range $key, $_ := omit .hook "enabled" }}
      {{- fail (printf "migration.hook.enabled is false; remove migration.hook.%s" $key) }}
    {{- end }}
  {{- else if dig "annotations" "argocd.argoproj.io/hook" "" . }}
    {{- fail "Argo CD ignores the Helm hook of an object that has argocd.argoproj.io/hook; set migration.hook.enabled to false" }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Checks that the migration has its own service account, unless the user has named an existing one for it. Takes the root. */}}
{{- define "gaia.checkMigrationAccount" -}}
{{- $parts := include "gaia.parts" . | fromYaml }}
{{- $account := $parts.migration.serviceAccount }}
{{- $isChosen := dig "serviceAccount" "name" "" .Values.migration }}
{{- if not $account.name }}
  {{- fail "the migration needs a service account to store tokens; set migration.serviceAccount.name, or migration.serviceAccount.create to true" }}
{{- end }}
{{- /* Before Helm creates a hook, it deletes any object with that name. */}}
{{- with and $account.create (lookup "v1" "ServiceAccount" .Release.Namespace $account.name) }}
  {{- if ne (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name }}
    {{- fail (printf "the service account %s exists and is not part of this release; set migration.serviceAccount.create to false" $account.name) }}
  {{- end }}
{{- end }}
{{- range omit $parts "migration" }}
  {{- if and (eq .serviceAccount.name $account.name) (or $account.create .serviceAccount.create (not $isChosen)) }}
    {{- fail (printf "%s and the migration cannot share the service account %s, because the migration runs first and can read the admin token; set migration.serviceAccount.name to another name" .path $account.name) }}
  {{- end }}
{{- end }}
{{- end }}
