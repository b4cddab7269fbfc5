{{- include "weir.defaults" . -}}
{{- if gt (len (include "weir.name" .)) 45 }}{{ fail "a name of more than 45 characters does not fit into the labels of the pods" }}{{ end -}}
{{- if .Values.pureCache }}
{{- range .Values.buckets }}
{{- if regexMatch "^ais://[^@]" .name }}{{ fail (printf "pureCache would lose the objects of the local bucket %s" .name) }}{{ end }}
{{- end }}
{{- range .Values.cacheRules }}
{{- if .writeBack }}{{ fail (printf "pureCache would lose the pending changes of writeBack for %s" .uri) }}{{ end }}
{{- end }}
{{- end -}}
{{ include "weir.nodes" (dict "root" . "role" "proxy" "spec" .Values.proxySpec) }}
---
{{ include "weir.nodes" (dict "root" . "role" "target" "spec" .Values.targetSpec) }}
{{- if .Values.cacheSpec.enabled }}
---
{{ include "weir.nodes" (dict "root" . "role" "cache" "spec" .Values.cacheSpec) }}
{{- end }}
