{{/* The name of the release's objects. Kubernetes adds 11 characters to a StatefulSet's name in a label of at most 63. */}}
{{- define "ollamamax.name" -}}
{{- $name := ternary .Release.Name (printf "%s-ollamamax" .Release.Name) (contains "ollamamax" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) -}}
{{- fail (printf "%s cannot name the pods: use a release name of at most 42 letters, digits and hyphens that begins with a letter" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The pods' only label. Kubernetes cannot change the selector of an installed StatefulSet, so never add to it. */}}
{{- define "ollamamax.selector" -}}
{app.kubernetes.io/name: {{ include "ollamamax.name" . }}}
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
  "api.listen" "use service.type or ingress"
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
{{- range list "OLLAMA_HOST" "OLLAMA_MODELS" "HOME" -}}
  {{- if hasKey ($.Values.ollama.env | default dict) . }}{{ fail (printf "ollama.env.%s is managed by the chart: remove it" .) }}{{ end -}}
{{- end -}}
{{- end -}}
