{{- /* The service accounts of the Deployments. Several can share one. migration.yaml has that of the migration. */}}
{{- $creators := dict }}
{{- range $part := omit (include "gaia.parts" . | fromYaml) "migration" }}
{{- with .serviceAccount }}
{{- $first := get $creators .name }}
{{- if and .create $first }}
  {{- if not (deepEqual $first.serviceAccount .) }}
    {{- fail (printf "%s and %s create the service account %s with different labels or annotations; give them different names" $first.path $part.path .name) }}
  {{- end }}
{{- else if .create }}
{{- $_ := set $creators .name $part }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "gaia.metadata" (dict "root" $ "name" .name "from" (list .)) }}
{{- end }}
{{- end }}
{{- end }}
