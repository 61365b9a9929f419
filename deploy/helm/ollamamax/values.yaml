# The number of pods. Each has an Ollama and a volume. A cluster of three or more keeps its quorum when it loses one.
replicas: 3

# OllamaMax's image is in no public registry. Load it on your nodes, or push it to your own registry.
image:
  repository: localhost/ollamamax
  tag: latest
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The resources of OllamaMax's container.
resources:
  requests: {cpu: 100m, memory: 256Mi}

ollama:
  image:
    repository: ollama/ollama
    tag: 0.40.4 # for AMD GPUs, the chart adds -rocm
  # Environment variables, such as {OLLAMA_NUM_PARALLEL: 4}.
  env: {}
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

nodeSelector: {}
tolerations: []

# Models that the cluster pulls once and replicates, such as [llama3.2, "qwen3:8b"].
models: []

# OllamaMax's configuration file, such as {models: {replicas: all}, engine: {memory: 24GB}}. A change restarts the pods one by one.
config: {}
# The sources of variables for `${NAME}` in config, which keep secrets out of it, such as [{secretRef: {name: webhook}}].
envFrom: []

# How long a stopping pod waits for its running responses.
stopGraceSeconds: 600

# The name of a Secret whose key "secret" has the output of `openssl rand -hex 32`. Whoever knows it can join the cluster.
# By default the chart generates one, and keeps it across upgrades. Tools that use `helm template`, such as Argo CD, need their own.
existingSecret: ""

service:
  type: ClusterIP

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
