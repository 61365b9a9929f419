{{- include "ollamamax.check" . }}
{{- $name := include "ollamamax.name" . }}

{{- /* The founders are the first three pods at most. Scaling down removes none, because its volume may have the cluster's state. */}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-config" $name) | dig "data" "config.yaml" "" | fromYaml }}
{{- $count := max (min .Values.replicas 3) (dig "cluster" "founders" list $installed | len) }}
{{- $founders := list }}
{{- range until (int $count) }}{{ $founders = append $founders (printf "%s-%d" $name .) }}{{ end }}

{{- $config := dict
  "api" (dict "listen" ":11435")
  "cluster" (dict "secret" "${CLUSTER_SECRET}" "founders" $founders)
  "node" (dict
    "always_on" true
    "stop_delay" (printf "%ss" (include "ollamamax.stopDelay" .))
    "stop_grace" (duration (int64 .Values.stopGraceSeconds)))
  "p2p" (dict "dns" (list (printf "%s-pods" $name)) "mdns" false)
}}
{{- with .Values.models }}{{ $_ := set $config "models" (dict "pull" .) }}{{ end }}
{{- $config = mergeOverwrite $config (.Values.config | default dict) }}

apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-config
  {{- include "ollamamax.metadata" (dict "root" $) | nindent 2 }}
data:
  # The first start needs all of cluster.founders. Keep the list when you scale.
  config.yaml: |
    {{- toYaml $config | replace "secret: ${CLUSTER_SECRET}" `secret: "${CLUSTER_SECRET}"` | nindent 4 }}
