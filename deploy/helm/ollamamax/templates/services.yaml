{{- $name := include "ollamamax.name" . -}}
# The pods find each other by this name, before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pods
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "ollamamax.selector" . }}
  ports:
    - {name: p2p, port: 11436, targetPort: p2p}
---
# Clients use http://{{ $name }}:11435, with an API key.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "ollamamax.selector" . }}
spec:
  type: {{ .Values.service.type }}
  selector: {{ include "ollamamax.selector" . }}
  ports:
    - {name: api, port: 11435, targetPort: api}
