{{/*
A *part* is the migration, the dispatcher, web or one entry of `workers`. This gives all parts by name, each with the shared
values merged into its own.
*/}}
{{- define "gaia.parts" -}}
{{- if and .Chart.IsRoot .Values.global }}{{ fail "this chart reads nothing under global; see values.yaml" }}{{ end }}
{{- include "gaia.refusePasswords" (dict "value" (toJson .Values | fromJson) "path" list) }}
{{- $parts := dict }}
{{- range $kind := list "migration" "dispatcher" "web" }}
  {{- $_ := set $parts $kind (merge (dict "kind" $kind) (get $.Values $kind)) }}
{{- end }}
{{- range $name, $worker := .Values.workers }}
  {{- $_ := set $parts (print "worker-" $name) $worker }}
{{- end }}
{{- range $name, $own := $parts }}
  {{- $shared := merge (pick $.Values "database" "amqp" "settings" "secretFiles") $.Values.defaults }}
  {{- if not (has $own.kind (list "swift" "pull")) }}
    {{- $_ := set $shared "image" (mergeOverwrite (dict "tag" $.Chart.AppVersion) $.Values.image) }}
  {{- end }}
  {{- $fullName := print $.Release.Name "-" $name }}
  {{- $selector := dict "app.kubernetes.io/instance" $.Release.Name "app.kubernetes.io/component" $name }}
  {{- $_ := set $parts $name (mergeOverwrite (deepCopy $shared) $own (dict "name" $fullName "selector" $selector)) }}
  {{- include "gaia.refuseSecretsOfPart" (get $parts $name) }}
{{- end }}
{{- toYaml $parts }}
{{- end }}

{{- define "gaia.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Takes the root, a name, and optionally `annotations` and `labels`. */}}
{{- define "gaia.metadata" -}}
metadata:
  name: {{ quote .name }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{- merge (include "gaia.labels" .root | fromYaml) (.labels | default dict) | toYaml | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{/* The pod of a part. Takes the root and the part. */}}
{{- define "gaia.pod" -}}
{{- $root := .root }}
{{- $release := .root.Release.Name }}
{{- with .part }}
{{- $isPull := eq .kind "pull" }}
{{- $isMigration := eq .kind "migration" }}
{{- $hasAdmin := not (or $isPull $isMigration) }}
{{- $bucket := $root.Values.bucket }}
{{- $hasBucket := and $bucket.url (has .kind (list "builtin" "web")) }}
{{- $settings := .settings | default dict -}}
metadata:
  labels: {{- merge (include "gaia.labels" $root | fromYaml) .selector (.podLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    {{- if not $isPull }}
    {{- /* With a ConfigMap, the old pods would get the new settings. It would also not exist yet when the migration runs. */}}
    gaia-fleet/settings: {{ toYaml $settings | quote }}
    {{- end }}
    {{- with .podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- with pick . "affinity" "imagePullSecrets" "nodeSelector" "priorityClassName" "serviceAccountName" "tolerations" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  automountServiceAccountToken: {{ hasKey . "serviceAccountName" }}
  {{- /* For a release with the name gaia, these variables would look like settings. */}}
  enableServiceLinks: false
  securityContext: {{- toYaml .podSecurityContext | nindent 4 }}
  {{- if $isMigration }}
  restartPolicy: Never
  {{- else }}
  {{- /* A worker returns its jobs after the drain, and must not be killed before that. */}}
  {{- $afterDrain := add 15 (div (dig "worker" "drain_ms" 25000 $settings) 1000) }}
  terminationGracePeriodSeconds: {{ .terminationGracePeriodSeconds | default ($isPull | ternary 40 (max 40 $afterDrain)) | int }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- toYaml .selector | nindent 10 }}
  {{- end }}
  containers:
    - name: gaia
      image: "{{ .image.repository }}:{{ .image.tag }}"
      {{- with .image.pullPolicy }}
      imagePullPolicy: {{ . }}
      {{- end }}
      {{- with get (dict "dispatcher" "dispatcher" "web" "web" "builtin" "worker") .kind }}
      args: [{{ . }}]
      {{- end }}
      {{- pick . "args" "command" "envFrom" "livenessProbe" "readinessProbe" "resources" "securityContext" | toYaml | nindent 6 }}
      env:
        {{- if $isPull }}
        - {name: GAIA_URL, value: "http://{{ $release }}-web.{{ $root.Release.Namespace }}.svc:8080"}
        - {name: GAIA_TOKEN, valueFrom: {secretKeyRef: {name: {{ .name }}-token, key: token}}}
        {{- else }}
        - {name: GAIA_CONFIG, value: /etc/gaia/gaia.yaml}
        - {name: GAIA_DATABASE_URL, value: {{ quote .database.url }}}
        - {name: GAIA_DATABASE_PASSWORD_FILE, value: /etc/gaia/database-password}
        - {name: GAIA_AMQP_URL, value: {{ quote .amqp.url }}}
        - {name: GAIA_AMQP_PASSWORD_FILE, value: /etc/gaia/amqp-password}
        {{- end }}
        {{- if $hasAdmin }}
        - {name: GAIA_ADMIN_LISTEN, value: "0.0.0.0:9464"}
        - {name: GAIA_ADMIN_TOKEN_FILE, value: /etc/gaia/metrics-token}
        {{- end }}
        {{- if eq .kind "web" }}
        - {name: GAIA_HTTP_LISTEN, value: "0.0.0.0:8080"}
        {{- end }}
        {{- if $hasBucket }}
        {{- $others := dig "file" "roots" list $settings }}
        - {name: GAIA_FILE_ROOTS, value: {{ list (print "data=" $bucket.url) (join "," $others) | compact | join "," | quote }}}
        - {name: GAIA_S3_ACCESS_KEY, valueFrom: {secretKeyRef: {{ toJson $bucket.accessKey }}}}
        - {name: GAIA_S3_SECRET_KEY_FILE, value: /etc/gaia/s3-secret-key}
        {{- range $name, $value := dict "GAIA_S3_ENDPOINT" $bucket.endpoint "GAIA_S3_REGION" $bucket.region "GAIA_S3_CA_FILE" $bucket.caFile }}
        {{- with $value }}
        - {name: {{ $name }}, value: {{ quote . }}}
        {{- end }}
        {{- end }}
        {{- end }}
        {{- if has .kind (list "builtin" "swift") }}
        - {name: GAIA_WORKER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        {{- if not (dig "worker" "release" "" $settings) }}
        - {name: GAIA_WORKER_RELEASE, value: {{ .image.tag | splitList "@" | first | quote }}}
        {{- end }}
        {{- with .subsystems }}
        - {name: GAIA_WORKER_SUBSYSTEMS, value: {{ join "," . | quote }}}
        {{- end }}
        {{- end }}
        {{- with .env }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- if $hasAdmin }}
      ports:
        - {name: admin, containerPort: 9464}
        {{- if eq .kind "web" }}
        - {name: http, containerPort: 8080}
      {{- /* Requests still arrive for a moment after a pod has left its Service. */}}
      lifecycle:
        preStop: {sleep: {seconds: 5}}
        {{- end }}
      readinessProbe:
        httpGet: {path: /readyz, port: admin}
        periodSeconds: 5
        timeoutSeconds: 5
      {{- /* This does not check the broker and the database, because a restart would not fix them. */}}
      livenessProbe:
        httpGet: {path: /livez, port: admin}
        initialDelaySeconds: 30
        periodSeconds: 20
        timeoutSeconds: 10
      {{- end }}
      volumeMounts:
        - {name: tmp, mountPath: /tmp}
        {{- if not $isPull }}
        - {name: gaia, mountPath: /etc/gaia, readOnly: true}
        {{- end }}
        {{- with .volumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- if not $isPull }}
    {{- /* Kubernetes updates these files when a Secret changes. It would not do that with subPath. */}}
    - name: gaia
      projected:
        defaultMode: 0440
        sources:
          - downwardAPI:
              items: [{path: gaia.yaml, fieldRef: {fieldPath: "metadata.annotations['gaia-fleet/settings']"}}]
          {{- $files := merge (dict "database-password" .database.password "amqp-password" .amqp.password) (.secretFiles | default dict) }}
          {{- if $hasAdmin }}
          {{- $_ := set $files "metrics-token" (dict "name" (print $release "-metrics-token") "key" "token") }}
          {{- end }}
          {{- if $hasBucket }}
          {{- $_ := set $files "s3-secret-key" $bucket.secretKey }}
          {{- end }}
          {{- range $path, $secret := $files }}
          - secret: {name: {{ quote $secret.name }}, items: [{key: {{ quote $secret.key }}, path: {{ quote $path }}}]}
          {{- end }}
    {{- end }}
    {{- with .volumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
{{- end }}
