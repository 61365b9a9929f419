{{/* `helm upgrade --reuse-values` ignores the new values.yaml, so the templates must work with the previous release's values. */}}

{{/* The name of the release's objects. Kubernetes adds 11 characters to a StatefulSet's name in a label of at most 63. */}}
{{- define "ollamamax.name" -}}
{{- $suffix := .Values.nameOverride | default "ollamamax" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $suffix) (contains $suffix .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) -}}
{{- fail (printf "%s cannot name the pods: set fullnameOverride to at most 52 letters, digits and hyphens, beginning with a letter" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Kubernetes cannot change the selector of an installed StatefulSet, so never add to it. */}}
{{- define "ollamamax.selector" -}}
{app.kubernetes.io/name: {{ include "ollamamax.name" . }}}
{{- end -}}

{{/* The labels of the pods and of all objects. The chart's version is not among them, because a change restarts the pods. */}}
{{- define "ollamamax.labels" -}}
{{- $standard := dict
  "app.kubernetes.io/name" (include "ollamamax.name" .root)
  "app.kubernetes.io/instance" .root.Release.Name
  "app.kubernetes.io/version" .root.Chart.AppVersion
  "app.kubernetes.io/part-of" "ollamamax"
  "app.kubernetes.io/managed-by" .root.Release.Service
-}}
{{- mergeOverwrite $standard (.root.Values.commonLabels | default dict) (.labels | default dict) | toYaml -}}
{{- end -}}

{{/* An object's metadata, apart from its name. The argument has "root", and may have "labels" and "annotations". */}}
{{- define "ollamamax.metadata" -}}
{{- $chart := printf "ollamamax-%s" .root.Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." -}}
namespace: {{ quote .root.Release.Namespace }}
labels: {{- merge (include "ollamamax.labels" . | fromYaml) (dict "helm.sh/chart" $chart) | toYaml | nindent 2 }}
{{- with .annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "ollamamax.podSecurityContext" -}}
{{- $context := dict
  "runAsNonRoot" true
  "runAsUser" 65532
  "runAsGroup" 65532
  "fsGroup" 65532
  "fsGroupChangePolicy" "OnRootMismatch"
  "seccompProfile" (dict "type" "RuntimeDefault")
-}}
{{- with .Values.supplementalGroups }}{{ $_ := set $context "supplementalGroups" . }}{{ end -}}
{{- range $field, $value := .Values.podSecurityContext }}{{ $_ := set $context $field $value }}{{ end -}}
{{- toYaml $context -}}
{{- end -}}

{{/* The seconds for which a stopping pod still accepts connections, while Kubernetes takes it out of the Service. */}}
{{- define "ollamamax.stopDelay" -}}5{{- end -}}

{{/* The resources of Ollama's container, with its GPUs. */}}
{{- define "ollamamax.ollamaResources" -}}
{{- $resources := deepCopy (.Values.ollama.resources | default dict) -}}
{{- if ne .Values.gpu.vendor "none" -}}
{{- $resources = merge $resources (dict "limits" (dict (printf "%s.com/gpu" .Values.gpu.vendor) .Values.gpu.count)) -}}
{{- end -}}
{{- with $resources }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- define "ollamamax.ollamaImage" -}}
{{- $image := .Values.ollama.image -}}
{{- $needsROCm := and (eq .Values.gpu.vendor "amd") (not (regexMatch "rocm|@" $image.tag)) -}}
{{ $image.repository }}:{{ $image.tag }}{{ if $needsROCm }}-rocm{{ end }}
{{- end -}}

{{/* Fails if the values would keep a node from starting. The schema checks the rest. */}}
{{- define "ollamamax.check" -}}
{{- $known := .Files.Lines "settings.txt" -}}
{{- $reserved := dict
  "api.listen" "use service, httpRoute or ingress"
  "api.shared_address" "the pods are always behind a Service"
  "api.tls" "use ingress.tlsSecret"
  "cluster.founders" "it follows replicas"
  "cluster.join" "pods join with the cluster's secret"
  "cluster.secret" "use existingSecret"
  "models.pull" "use models"
  "node.data_dir" "use storage"
  "node.name" "each node has its pod's name"
  "node.stop_delay" "use stopGraceSeconds"
  "node.stop_grace" "use stopGraceSeconds"
-}}
{{- range $section, $settings := .Values.config -}}
  {{- $names := list $section -}}
  {{- if kindIs "map" $settings -}}
    {{- $names = list -}}
    {{- range keys $settings }}{{ $names = append $names (printf "%s.%s" $section .) }}{{ end -}}
  {{- end -}}
  {{- range $names -}}
    {{- if hasKey $reserved . }}{{ fail (printf "config.%s is managed by the chart: %s" . (get $reserved .)) }}{{ end -}}
    {{- if not (has . $known) }}{{ fail (printf "config.%s is not a setting: `ollamamax config example` lists them" .) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- range .Values.models -}}
  {{- if not (regexMatch `^(https?://)?(\w[-.:\w]*/){0,2}\w[-.\w]*(:\w[-.\w]*)?$` .) -}}
    {{- fail (printf "models has %q: write each name like llama3.2:1b, USER/MODEL:TAG or HOST/USER/MODEL:TAG" .) -}}
  {{- end -}}
{{- end -}}
{{- range $value, $labels := dict "commonLabels" .Values.commonLabels "podLabels" .Values.podLabels "service.labels" .Values.service.labels -}}
  {{- if hasKey ($labels | default dict) "app.kubernetes.io/name" -}}
    {{- fail (printf "%s cannot set app.kubernetes.io/name, which the selectors use: remove it" $value) -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.storage.existingClaim (gt (int .Values.replicas) 1) -}}
  {{- fail (printf "storage.existingClaim is for one pod: set replicas to 1, or name your claims data-%s-0 and so on" (include "ollamamax.name" .)) -}}
{{- end -}}
{{- if and .Values.service.nodePort (eq .Values.service.type "ClusterIP") -}}
  {{- fail "service.nodePort needs the service.type NodePort or LoadBalancer" -}}
{{- end -}}
{{- range list "OLLAMA_HOST" "OLLAMA_MODELS" "HOME" -}}
  {{- if hasKey ($.Values.ollama.env | default dict) . }}{{ fail (printf "ollama.env.%s is managed by the chart: remove it" .) }}{{ end -}}
{{- end -}}
{{- end -}}
