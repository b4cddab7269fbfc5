{{- include "weir.defaults" . -}}
{{- if gt (len .Release.Name) 45 }}{{ fail "a name of more than 45 characters does not fit into the labels of the pods" }}{{ end -}}
{{ include "weir.nodes" (dict "root" . "role" "proxy" "spec" .Values.proxySpec) }}
---
{{ include "weir.nodes" (dict "root" . "role" "target" "spec" .Values.targetSpec) }}
{{- if .Values.cacheSpec.enabled }}
---
{{ include "weir.nodes" (dict "root" . "role" "cache" "spec" .Values.cacheSpec) }}
{{- end }}
