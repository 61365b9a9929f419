# The number of pods. Each has an Ollama and a volume. A cluster of three or more keeps its quorum when it loses one.
replicas: 3

# Objects are named RELEASE-ollamamax. These replace the second part, or the whole name. A new name means new, empty volumes.
nameOverride: ""
fullnameOverride: ""
# Labels for all objects and pods.
commonLabels: {}
podLabels: {}
podAnnotations: {}

# OllamaMax's image is in no public registry. Load it on your nodes, or push it to your own registry.
image:
  repository: localhost/ollamamax
  tag: "" # by default, the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []
# The image of `helm test`, which needs sh and wget.
testImage: busybox:1.37

# The resources of OllamaMax's container.
resources:
  requests: {cpu: 100m, memory: 256Mi}

ollama:
  image:
    repository: ollama/ollama
    tag: 0.41.2 # for AMD GPUs, the chart adds -rocm
    pullPolicy: ""
  # Environment variables, such as {OLLAMA_KEEP_ALIVE: 1h}.
  env: {}
  envFrom: []
  extraVolumeMounts: []
  resources: {}

# The GPUs of each pod. They need the vendor's device plugin.
gpu:
  vendor: none # none, nvidia or amd
  count: 1
runtimeClassName: ""
# The IDs of groups that may open the GPU's devices, such as the group render for /dev/kfd.
supplementalGroups: []

# Each pod's volume, for the models plus space to stage the largest one. Kubernetes cannot change these values later.
storage:
  size: 100Gi
  className: ""
  # A PersistentVolumeClaim to use instead, if replicas is 1.
  existingClaim: ""
# More volumes for the pods, and where OllamaMax's container mounts them.
extraVolumes: []
extraVolumeMounts: []

nodeSelector: {}
tolerations: []
affinity: {}
# By default, the pods prefer different Kubernetes nodes.
topologySpreadConstraints: []
priorityClassName: ""
serviceAccountName: ""
# Fields that replace the chart's own, such as {runAsUser: 1000}.
podSecurityContext: {}

# Models that the cluster pulls once and replicates, such as [llama3.2, "qwen3:8b"].
models: []

# OllamaMax's configuration file, such as {models: {replicas: all}, engine: {memory: 24GB}}. A change restarts the pods one by one.
config: {}
# The sources of variables for `${NAME}` in config, which keep secrets out of it, such as [{secretRef: {name: webhook}}].
envFrom: []
# More variables for OllamaMax's container, such as [{name: SSL_CERT_DIR, value: /certificates}].
extraEnv: []

# How long a stopping pod waits for its running responses.
stopGraceSeconds: 600

# The name of a Secret whose key "secret" has the output of `openssl rand -hex 32`. Whoever knows it can join the cluster.
# By default the chart generates one, and keeps it across upgrades. Tools that use `helm template`, such as Argo CD, need their own.
existingSecret: ""

service:
  type: ClusterIP
  port: 11435
  nodePort: 0 # with 0, Kubernetes chooses one
  loadBalancerSourceRanges: []
  labels: {}
  annotations: {}

# An HTTPRoute, for Gateway API 1.2 or later.
httpRoute:
  enabled: false
  # Your Gateway, such as [{name: public, namespace: gateways, sectionName: https}].
  parentRefs: []
  hostnames: []
  annotations: {}
  # The limit for a whole response. 0s turns it off. "" leaves it to the Gateway, and Envoy's default ends a stream after 15 s.
  timeout: 0s

ingress:
  enabled: false
  className: ""
  host: ""
  # The name of a Secret with the host's TLS certificate.
  tlsSecret: ""
  # These make ingress-nginx pass streams and large uploads. Give another controller the equivalent settings.
  annotations:
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  # The name of a Secret whose key "key" has an API key with the role viewer.
  keySecret: ""
  labels: {}
