# Rendered from the Helm chart by `make manifest`, checksum 11d796234f439042.
# OllamaMax on Kubernetes 1.29 or later: pods with an Ollama each, which form one cluster. docs/containers.md says how to use it.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ollamamax
  labels:
    app.kubernetes.io/instance: ollamamax
    app.kubernetes.io/name: ollamamax
    app.kubernetes.io/part-of: ollamamax
    app.kubernetes.io/version: 0.12.0-dev
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # a pod that cannot start must not block `kubectl drain`
  selector:
    matchLabels: {app.kubernetes.io/name: ollamamax}
---
apiVersion: v1
kind: Secret
metadata:
  name: ollamamax
  labels:
    app.kubernetes.io/instance: ollamamax
    app.kubernetes.io/name: ollamamax
    app.kubernetes.io/part-of: ollamamax
    app.kubernetes.io/version: 0.12.0-dev
  annotations: {helm.sh/resource-policy: keep} # like the volumes, and so that existingSecret may name it
stringData:
  secret: "REPLACE-ME" # with the output of `openssl rand -hex 32`; whoever knows it can join the cluster
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ollamamax-config
  labels:
    app.kubernetes.io/instance: ollamamax
    app.kubernetes.io/name: ollamamax
    app.kubernetes.io/part-of: ollamamax
    app.kubernetes.io/version: 0.12.0-dev
data:
  # The first start needs all of cluster.founders. Keep the list when you scale.
  config.yaml: |
    api:
      listen: :11435
    cluster:
      founders:
      - ollamamax-0
      - ollamamax-1
      - ollamamax-2
      secret: "${CLUSTER_SECRET}"
    node:
      always_on: true
      stop_delay: 5s
      stop_grace: 10m0s
    p2p:
      dns:
      - ollamamax-pods
      mdns: false
---
# The pods find each other by this name, before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: ollamamax-pods
  labels:
    app.kubernetes.io/instance: ollamamax
    app.kubernetes.io/name: ollamamax
    app.kubernetes.io/part-of: ollamamax
    app.kubernetes.io/version: 0.12.0-dev
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ollamamax}
  ports:
    - {name: p2p, port: 11436, targetPort: p2p}
---
# Clients use http://ollamamax:11435, with an API key.
apiVersion: v1
kind: Service
metadata:
  name: ollamamax
  labels:
    app.kubernetes.io/instance: ollamamax
    app.kubernetes.io/name: ollamamax
    app.kubernetes.io/part-of: ollamamax
    app.kubernetes.io/version: 0.12.0-dev
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: ollamamax}
  ports:
    - name: api
      port: 11435
      targetPort: api
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ollamamax
  labels:
    app.kubernetes.io/instance: ollamamax
    app.kubernetes.io/name: ollamamax
    app.kubernetes.io/part-of: ollamamax
    app.kubernetes.io/version: 0.12.0-dev
spec:
  replicas: 3
  serviceName: ollamamax-pods
  podManagementPolicy: Parallel # the founders wait for each other
  minReadySeconds: 10 # during an update, the quorum settles before the next pod stops
  selector:
    matchLabels: {app.kubernetes.io/name: ollamamax}
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: ollamamax
        app.kubernetes.io/name: ollamamax
        app.kubernetes.io/part-of: ollamamax
        app.kubernetes.io/version: 0.12.0-dev
      annotations:
        kubectl.kubernetes.io/default-container: ollamamax
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # This must be longer than node.stop_delay and node.stop_grace together. An idle pod stops within seconds.
      terminationGracePeriodSeconds: 635
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ollamamax}
      initContainers:
        - name: ollama
          image: ollama/ollama:0.41.2
          restartPolicy: Always # a sidecar: it runs all the time, and stops after OllamaMax
          args: [serve]
          env:
            - {name: OLLAMA_HOST, value: "127.0.0.1:11434"} # other pods reach it only through OllamaMax
            - {name: HOME, value: /data/ollama}
          # For an NVIDIA GPU, with NVIDIA's device plugin:
          # resources: {limits: {nvidia.com/gpu: 1}}
          # For an AMD GPU, change the image to ollama/ollama:0.41.2-rocm. AMD's device plugin provides /dev/kfd and /dev/dri.
          # If only their group may open them, add its ID to supplementalGroups in the pod's securityContext.
          # resources: {limits: {amd.com/gpu: 1}}
          volumeMounts:
            - {name: data, mountPath: /data/ollama, subPath: ollama}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      containers:
        - name: ollamamax
          image: localhost/ollamamax:0.12.0-dev # or its name in your registry
          imagePullPolicy: IfNotPresent
          args: [serve, --config, /etc/ollamamax/config.yaml, --shared-address] # clients reach any pod through the Service
          env:
            - name: CLUSTER_SECRET
              valueFrom:
                secretKeyRef: {name: "ollamamax", key: secret}
          ports:
            - {name: api, containerPort: 11435}
            - {name: p2p, containerPort: 11436}
            - {name: quic, containerPort: 11436, protocol: UDP}
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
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
          configMap: {name: ollamamax-config}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi} # for the models, plus space to stage the largest one
