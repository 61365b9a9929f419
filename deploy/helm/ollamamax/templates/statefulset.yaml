{{- $name := include "ollamamax.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "ollamamax.metadata" (dict "root" $) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-pods
  podManagementPolicy: Parallel # the founders wait for each other
  minReadySeconds: 10 # during an update, the quorum settles before the next pod stops
  selector:
    matchLabels: {{ include "ollamamax.selector" . }}
  template:
    metadata:
      labels: {{- include "ollamamax.labels" (dict "root" $ "labels" .Values.podLabels) | nindent 8 }}
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "ollamamax" }}
      {{- with .Values.config }}{{ $_ := set $annotations "checksum/config" (toYaml . | sha256sum) }}{{ end }}
      annotations: {{- mergeOverwrite $annotations (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # This must be longer than node.stop_delay and node.stop_grace together. An idle pod stops within seconds.
      terminationGracePeriodSeconds: {{ add (include "ollamamax.stopDelay" .) .Values.stopGraceSeconds 30 }}
      {{- range $field := list "imagePullSecrets" "serviceAccountName" "runtimeClassName" "priorityClassName" "nodeSelector" "affinity" "tolerations" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      securityContext: {{- include "ollamamax.podSecurityContext" . | nindent 8 }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "ollamamax.selector" . }}
        {{- end }}
      initContainers:
        - name: ollama
          image: {{ include "ollamamax.ollamaImage" . }}
          {{- with .Values.ollama.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          restartPolicy: Always # a sidecar: it runs all the time, and stops after OllamaMax
          args: [serve]
          env:
            - {name: OLLAMA_HOST, value: "127.0.0.1:11434"} # other pods reach it only through OllamaMax
            - {name: HOME, value: /data/ollama}
            {{- range $variable, $value := .Values.ollama.env }}
            - {name: {{ quote $variable }}, value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}}
            {{- end }}
          {{- with .Values.ollama.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with include "ollamamax.ollamaResources" . }}
          resources: {{- nindent 12 . }}
          {{- else }}
          # For an NVIDIA GPU, with NVIDIA's device plugin:
          # resources: {limits: {nvidia.com/gpu: 1}}
          # For an AMD GPU, change the image to {{ include "ollamamax.ollamaImage" . }}-rocm. AMD's device plugin provides /dev/kfd and /dev/dri.
          # If only their group may open them, add its ID to supplementalGroups in the pod's securityContext.
          # resources: {limits: {amd.com/gpu: 1}}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /data/ollama, subPath: ollama}
            {{- with .Values.ollama.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      containers:
        - name: ollamamax
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }} # or its name in your registry
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve, --config, /etc/ollamamax/config.yaml, --shared-address] # clients reach any pod through the Service
          env:
            - name: CLUSTER_SECRET
              valueFrom:
                secretKeyRef: {name: {{ .Values.existingSecret | default $name | quote }}, key: secret}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: api, containerPort: 11435}
            - {name: p2p, containerPort: 11436}
            - {name: quic, containerPort: 11436, protocol: UDP}
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/ollamamax, readOnly: true}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # A pod is healthy once it is in a cluster. The other founders may need an hour to pull their images.
          startupProbe:
            httpGet: {path: /healthz, port: api}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /healthz, port: api}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: api}
            periodSeconds: 5
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-config}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.storage.existingClaim }}
        - name: data
          persistentVolumeClaim: {claimName: {{ quote .Values.storage.existingClaim }}}
  {{- else }}
  {{- /* Kubernetes refuses an upgrade that changes anything here, even a label. */}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}} # for the models, plus space to stage the largest one
  {{- end }}
