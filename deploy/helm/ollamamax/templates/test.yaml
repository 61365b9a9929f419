{{- $name := include "ollamamax.name" . }}
{{- /* With the other pods' name label, the Services and the PodDisruptionBudget would select this pod too. */}}
{{- $labels := merge (dict "app.kubernetes.io/name" (printf "%s-test" $name)) (.Values.podLabels | default dict) -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  {{- include "ollamamax.metadata" (dict "root" $ "labels" $labels) | nindent 2 }}
  annotations: {helm.sh/hook: test}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- range $field := list "imagePullSecrets" "serviceAccountName" "nodeSelector" "tolerations" }}
  {{- with get $.Values $field }}
  {{ $field }}: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  securityContext: {{- include "ollamamax.podSecurityContext" . | nindent 4 }}
  containers:
    - name: test
      image: {{ quote .Values.testImage }}
      # Just after an update, DNS may still have a pod's old address, so the test tries for a minute.
      command:
        - sh
        - -c
        - |
          deadline=$(expr "$(date +%s)" + 60)
          for address; do
            until timeout 5 wget -q -O /dev/null "http://$address/readyz"; do
              [ "$(date +%s)" -lt "$deadline" ] || { echo "$address is not ready"; exit 1; }
              sleep 2
            done
            echo "$address is ready"
          done
        - test
      args:
        - {{ $name }}:{{ .Values.service.port }}
        {{- range until (int .Values.replicas) }}
        - {{ $name }}-{{ . }}.{{ $name }}-pods:11435
        {{- end }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {cpu: 100m, memory: 32Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
