{{- include "weir.defaults" . -}}
{{ include "weir.nodes" (dict "root" . "role" "proxy" "spec" .Values.proxySpec) }}
---
{{ include "weir.nodes" (dict "root" . "role" "target" "spec" .Values.targetSpec) }}
{{- if .Values.cacheSpec.enabled }}
---
{{ include "weir.nodes" (dict "root" . "role" "cache" "spec" .Values.cacheSpec) }}
{{- end }}
