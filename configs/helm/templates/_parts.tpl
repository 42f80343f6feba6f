{{/*
A *part* is the migration, the dispatcher, web or one entry of `workers`. This gives all parts by name, each with the shared
values merged into its own. The migration is among them even if it is turned off.
*/}}
{{- define "gaia.parts" -}}
{{- if and .Chart.IsRoot .Values.global }}{{ fail "this chart reads nothing under global; see values.yaml" }}{{ end }}
{{- $values := toJson .Values | fromJson }}
{{- include "gaia.refusePasswords" (dict "value" $values "path" list) }}
{{- include "gaia.checkMetadata" (dict "value" $values "path" list) }}
{{- include "gaia.checkLevel" (dict "own" $values.defaults "merged" $values.defaults "path" "defaults") }}
{{- $parts := dict }}
{{- range $kind := list "migration" "dispatcher" "web" }}
  {{- $_ := set $parts $kind (mergeOverwrite (dict "kind" $kind "path" $kind) (get $values $kind)) }}
{{- end }}
{{- range $name, $worker := $values.workers }}
  {{- $_ := set $parts (print "worker-" $name) (set $worker "path" (print "workers." $name)) }}
{{- end }}
{{- range $name, $own := $parts }}
  {{- $part := include "gaia.merge" (dict "values" $values "own" $own) | fromJson }}
  {{- if not (has $own.kind (list "swift" "pull")) }}
    {{- $_ := set $part "image" (mergeOverwrite (dict "tag" $.Chart.AppVersion) $values.image ($own.image | default dict)) }}
  {{- end }}
  {{- $_ := set $part "name" (print $.Release.Name "-" $name) }}
  {{- $_ := set $part "selector" (dict "app.kubernetes.io/instance" $.Release.Name "app.kubernetes.io/component" $name) }}
  {{- $account := $part.serviceAccount | default dict }}
  {{- $_ := set $account "create" (dig "create" (and (eq $name "migration") (not $account.name)) $account) }}
  {{- $_ := set $account "name" ($account.name | default ($account.create | ternary $part.name "")) }}
  {{- $_ := set $part "serviceAccount" $account }}
  {{- include "gaia.checkLevel" (dict "own" $own "merged" $part "path" $own.path) }}
  {{- range concat (list $part) ($part.sidecars | default list) ($part.initContainers | default list) }}
    {{- include "gaia.refuseSecretsOfPart" . }}
  {{- end }}
  {{- $_ := set $parts $name $part }}
{{- end }}
{{- toYaml $parts }}
{{- end }}

{{/* Takes all `values` and a part's `own`, and gives the part as JSON. values.yaml states the rules. */}}
{{- define "gaia.merge" -}}
{{- $own := .own }}
{{- $defaults := .values.defaults }}
{{- $part := mergeOverwrite (deepCopy (pick .values "database" "amqp" "settings" "secretFiles")) (deepCopy $defaults) (deepCopy $own) }}
{{- range $list, $id := include "gaia.namedLists" . | fromYaml }}
  {{- $entries := list }}
  {{- $added := get $own $list | default list }}
  {{- range $inherited := get $defaults $list | default list }}
    {{- $entry := $inherited }}
    {{- range $added }}{{ if eq (get . $id) (get $inherited $id) }}{{ $entry = . }}{{ end }}{{ end }}
    {{- $entries = append $entries $entry }}
  {{- end }}
  {{- $_ := set $part $list (concat $entries $added | uniq) }}
{{- end }}
{{- range $key, $_ := $defaults }}
  {{- if and (hasKey $own $key) (not (get $own $key)) }}{{ $_ := set $part $key (get $own $key) }}{{ end }}
{{- end }}
{{- toJson $part }}
{{- end }}

{{/* The lists that are merged, each with the member that identifies an entry. */}}
{{- define "gaia.namedLists" -}}
{env: name, imagePullSecrets: name, initContainers: name, sidecars: name, volumeMounts: mountPath, volumes: name}
{{- end }}

{{/* Checks `defaults` or a part. Takes its `own` values, the `merged` ones, and its `path`. */}}
{{- define "gaia.checkLevel" -}}
{{- range $list, $id := include "gaia.namedLists" . | fromYaml }}
  {{- $seen := list }}
  {{- range get $.own $list | default list }}
    {{- if has (get . $id) $seen }}{{ fail (printf "%s.%s has %s twice; remove or rename one" $.path $list (get . $id)) }}{{ end }}
    {{- $seen = append $seen (get . $id) }}
  {{- end }}
{{- end }}
{{- with .own.serviceAccount }}
  {{- if and (or .annotations .labels) (not $.merged.serviceAccount.create) }}
    {{- fail (printf "the chart cannot label or annotate an account that it does not create; set %s.serviceAccount.create to true" $.path) }}
  {{- end }}
{{- end }}
{{- end }}
