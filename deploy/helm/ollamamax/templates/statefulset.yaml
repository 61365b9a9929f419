{{- $name := include "ollamamax.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-pods
  podManagementPolicy: Parallel # the founders wait for each other
  minReadySeconds: 10 # during an update, the quorum settles before the next pod stops
  selector:
    matchLabels: {{ include "ollamamax.selector" . }}
  template:
    metadata:
      labels: {{ include "ollamamax.selector" . }}
      annotations:
        kubectl.kubernetes.io/default-container: ollamamax
        {{- with .Values.config }}
        checksum/config: {{ toYaml . | sha256sum }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # This must be longer than node.stop_delay and node.stop_grace together. An idle pod stops within seconds.
      terminationGracePeriodSeconds: {{ add (include "ollamamax.stopDelay" .) .Values.stopGraceSeconds 30 }}
      {{- range $field := list "imagePullSecrets" "runtimeClassName" "nodeSelector" "tolerations" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
        {{- with .Values.supplementalGroups }}
        supplementalGroups: {{ toJson . }}
        {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "ollamamax.selector" . }}
      initContainers:
        - name: ollama
          image: {{ include "ollamamax.ollamaImage" . }}
          restartPolicy: Always # a sidecar: it runs all the time, and stops after OllamaMax
          args: [serve]
          env:
            - {name: OLLAMA_HOST, value: "127.0.0.1:11434"} # other pods reach it only through OllamaMax
            - {name: HOME, value: /data/ollama}
            {{- range $variable, $value := .Values.ollama.env }}
            - {name: {{ quote $variable }}, value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}}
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
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      containers:
        - name: ollamamax
          image: {{ .Values.image.repository }}:{{ .Values.image.tag }} # or its name in your registry
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve, --config, /etc/ollamamax/config.yaml]
          env:
            - name: CLUSTER_SECRET
              valueFrom:
                secretKeyRef: {name: {{ .Values.existingSecret | default $name | quote }}, key: secret}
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
