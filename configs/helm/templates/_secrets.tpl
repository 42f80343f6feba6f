{{/*
Everybody who can read a pod or Helm's history sees the values. So the chart refuses a secret among them. Its messages name the place,
and never the secret.
*/}}

{{/* A setting, variable or option with such a name has a secret. docs/tools/test_chart.py compares this with the settings of gaia. */}}
{{- define "gaia.secretName" -}}
(?i)(^|[_.-])(secret|token|key|password|passwd|pwd)$|(password|apikey)$|^GAIA_(SECRET_)
{{- end }}

{{/* Checks the settings, variables and arguments of a part, a sidecar or an init container. */}}
{{- define "gaia.refuseSecretsOfPart" -}}
{{- $secretName := include "gaia.secretName" . }}
{{- /* Other programs take the path of a key, or a variable that Kubernetes expands, under names such as --tls-key. */}}
{{- $reference := "^(/[\\w/.-]+[.]\\w+|[$][(]\\w+[)])$" }}
{{- range $section, $settings := .settings }}
  {{- range $key, $value := $settings }}
    {{- if and $value (regexMatch $secretName $key) (not (kindIs "map" $value)) }}
      {{- fail (printf "settings.%s.%s is a secret; put it into a Secret, list that under secretFiles, and set %s.%s_file to /etc/gaia/NAME" $section $key $section $key) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $command, $entry := dig "process" "commands" dict (.settings | default dict) }}
  {{- range $name, $_ := $entry.environment }}
    {{- if regexMatch $secretName $name }}
      {{- fail (printf "the variable %s of the command %s is a secret; use a credential of the kind variable" $name $command) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $secretVariables := list }}
{{- range $credential, $entry := dig "worker" "credentials" dict (.settings | default dict) }}
  {{- $secretVariables = append $secretVariables $entry.env }}
  {{- range $member, $value := $entry }}
    {{- if or (regexMatch $secretName $member) (and (eq $member "value") (not (contains "{}" (toString $value)))) }}
      {{- fail (printf "settings.worker.credentials.%s.%s is a secret; put it into a Secret, list that under secretFiles, and set the entry's file to /etc/gaia/NAME" $credential $member) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range .env }}
  {{- $isLiteral := and .value (or $.kind (not (regexMatch $reference .value))) }}
  {{- if and (or (regexMatch $secretName .name) (has .name $secretVariables)) (or $isLiteral (dig "valueFrom" "configMapKeyRef" "" .)) }}
    {{- fail (printf "the variable %s in env is a secret; put it into a Secret, and use valueFrom.secretKeyRef" .name) }}
  {{- end }}
{{- end }}
{{- $words := concat (.command | default list) (.args | default list) }}
{{- range $index, $_ := $words }}
  {{- $option := regexFind "^--[\\w-]+" . }}
  {{- $argument := eq . $option | ternary (index (append $words "") (add1 $index)) (trimPrefix (print $option "=") .) }}
  {{- if and $option (regexMatch $secretName $option) (or $.kind (not (regexMatch $reference $argument))) }}
    {{- fail (printf "the option %s takes a secret; put it into a Secret, and pass that in env with valueFrom.secretKeyRef" $option) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Looks for a password in each URL and connection string. Takes a `value` of any depth, and its `path`. */}}
{{- define "gaia.refusePasswords" -}}
{{- $path := .path }}
{{- if kindIs "map" .value }}
  {{- range $key, $value := .value }}
    {{- include "gaia.refusePasswords" (dict "value" $value "path" (append $path $key)) }}
  {{- end }}
{{- else if kindIs "slice" .value }}
  {{- range $index, $value := .value }}
    {{- include "gaia.refusePasswords" (dict "value" $value "path" (append $path $index)) }}
  {{- end }}
{{- else if kindIs "string" .value }}
  {{- $inUser := "://[^/?#\\s]*:[^/?#\\s]*@|://[^/?#:@\\s\\[]*:[^/@\\s]*[^/@\\s0-9][^@\\s]*@|^[\\w.-]+:[^/@\\s]+@[\\w.-]+:[0-9]+/?$" }}
  {{- $inQuery := "(?i)[?&]([\\w-]*(password|secret|token|api[_-]?key)|key)=|(^|[ ;])(ssl)?password *= *[^$\" ]" }}
  {{- $text := .value }}
  {{- /* In a container, Kubernetes fills in $(NAME). In a pod's annotation, a tool such as Vault's injector fills in a template. */}}
  {{- if or (has "sidecars" $path) (has "initContainers" $path) (has "podAnnotations" $path) }}
    {{- $text = regexReplaceAll "(:|= *)([$][(]\\w+[)]|[{][{][^}]*[}][}])" $text "" }}
  {{- end }}
  {{- if or (regexMatch $inUser $text) (regexMatch $inQuery $text) }}
    {{- fail (printf "%s contains a password; put it into a Secret (docs/how-to/kubernetes.md#secrets)" (join "." $path)) }}
  {{- end }}
{{- end }}
{{- end }}
