apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ollamamax.name" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "ollamamax.selector" . }}
