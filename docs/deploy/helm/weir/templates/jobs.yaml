{{- include "weir.defaults" . -}}
{{- define "weir.rules.prepare" -}}
- { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ include "weir.name" . }}-proxy, {{ include "weir.name" . }}-target], verbs: [get, delete] }
- { apiGroups: [""], resources: [pods], verbs: [list, patch] }
- { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch] }
{{- if not .Values.auth.existingSecret }}
- { apiGroups: [""], resources: [secrets], verbs: [create] }
{{- end }}
{{- end }}

{{- define "weir.rules.finish" -}}
- { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ include "weir.name" . }}-proxy, {{ include "weir.name" . }}-target], verbs: [get] }
- { apiGroups: [""], resources: [pods], verbs: [list, patch, delete] }
- { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch, delete] }
- { apiGroups: [""], resources: [configmaps], verbs: [create] }
- { apiGroups: [""], resources: [configmaps], resourceNames: [{{ include "weir.name" . }}-cluster], verbs: [get, patch] }
{{- $secrets := list }}
{{- range .Values.users }}{{ $secrets = append $secrets .secretName }}{{ end }}
{{- with compact $secrets }}
- { apiGroups: [""], resources: [secrets], verbs: [create] }
- { apiGroups: [""], resources: [secrets], resourceNames: {{ toJson . }}, verbs: [get, patch] }
{{- end }}
{{- end }}

{{- define "weir.rules.steward" -}}
- { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ include "weir.name" . }}-proxy, {{ include "weir.name" . }}-target], verbs: [get] }
- { apiGroups: [""], resources: [pods], verbs: [list] }
{{- $gateways := list }}
{{- range until (int (include "weir.size" (dict "root" . "spec" .Values.proxySpec))) }}
{{- $gateways = append $gateways (printf "%s-proxy-%d" (include "weir.name" $) .) }}
{{- end }}
{{- with $gateways }}
- { apiGroups: [""], resources: [pods], resourceNames: {{ toJson . }}, verbs: [patch] }
{{- end }}
{{- if .Values.pureCache }}
- { apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [list, delete] }
- { apiGroups: [""], resources: [configmaps], resourceNames: [{{ include "weir.name" . }}-cluster], verbs: [patch] }
{{- end }}
{{- if .Values.monitoring.enabled }}
- { apiGroups: [""], resources: [secrets], verbs: [create] }
- { apiGroups: [""], resources: [secrets], resourceNames: [{{ .Values.monitoring.tokenSecret.name | quote }}], verbs: [get, patch] }
{{- end }}
{{- end }}

{{- include "weir.job" (dict "root" . "step" "steward" "rules" (include "weir.rules.steward" .)) }}
---
{{- include "weir.job" (dict "root" . "step" "prepare" "hooks" "pre-install,pre-upgrade,pre-rollback" "rules" (include "weir.rules.prepare" .)) }}
---
{{- include "weir.job" (dict "root" . "step" "finish" "hooks" "post-install,post-upgrade,post-rollback" "rules" (include "weir.rules.finish" .)) }}
