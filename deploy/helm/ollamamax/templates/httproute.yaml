{{- $route := .Values.httpRoute | default dict }}
{{- if $route.enabled }}
{{- if not $route.parentRefs }}{{ fail "httpRoute.enabled needs httpRoute.parentRefs, such as [{name: my-gateway}]" }}{{ end -}}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "ollamamax.name" . }}
  {{- include "ollamamax.metadata" (dict "root" $ "annotations" $route.annotations) | nindent 2 }}
spec:
  parentRefs: {{- toYaml $route.parentRefs | nindent 4 }}
  {{- with $route.hostnames }}
  hostnames: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - matches:
        - path: {type: PathPrefix, value: /}
      backendRefs:
        - {group: "", kind: Service, name: {{ include "ollamamax.name" . }}, port: {{ .Values.service.port }}, weight: 1}
      {{- with dig "timeout" "0s" $route }}
      timeouts:
        request: {{ quote . }}
      {{- end }}
{{- end }}
