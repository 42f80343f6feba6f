{{- $web := (include "gaia.parts" . | fromYaml).web -}}
apiVersion: v1
kind: Service
{{ include "gaia.metadata" (dict "root" $ "name" $web.name "from" (list $web $web.service)) }}
spec:
  {{- omit $web.service "annotations" | toYaml | nindent 2 }}
  selector: {{- toYaml $web.selector | nindent 4 }}
  ports:
    - {name: http, port: 8080, targetPort: http}
{{- with $web.ingress }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "gaia.metadata" (dict "root" $ "name" $web.name "from" (list $web .)) }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecretName }}
  tls:
    - {hosts: [{{ quote .host }}], secretName: {{ quote .tlsSecretName }}}
  {{- end }}
  rules:
    - host: {{ quote .host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ $web.name }}, port: {name: http}}
{{- end }}
