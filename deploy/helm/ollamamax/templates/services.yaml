{{- $name := include "ollamamax.name" . -}}
# The pods find each other by this name, before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pods
  {{- include "ollamamax.metadata" (dict "root" $) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "ollamamax.selector" . }}
  ports:
    - {name: p2p, port: 11436, targetPort: p2p}
---
# Clients use http://{{ $name }}:{{ .Values.service.port }}, with an API key.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "ollamamax.metadata" (dict "root" $ "labels" .Values.service.labels "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector: {{ include "ollamamax.selector" . }}
  ports:
    - name: api
      port: {{ .Values.service.port }}
      targetPort: api
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
