{{- include "weir.defaults" . -}}
{{- define "weir.rules.prepare" -}}
- { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ .Release.Name }}-proxy, {{ .Release.Name }}-target], verbs: [get, delete] }
- { apiGroups: [""], resources: [pods], verbs: [list] }
- { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch] }
{{- if not .Values.auth.existingSecret }}
- { apiGroups: [""], resources: [secrets], verbs: [create] }
{{- end }}
{{- end }}

{{- define "weir.rules.finish" -}}
- { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ .Release.Name }}-proxy, {{ .Release.Name }}-target], verbs: [get] }
- { apiGroups: [""], resources: [pods], verbs: [list, delete] }
- { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch, delete] }
- { apiGroups: [""], resources: [configmaps], verbs: [create] }
- { apiGroups: [""], resources: [configmaps], resourceNames: [{{ .Release.Name }}-cluster], verbs: [patch] }
{{- $secrets := list }}
{{- range .Values.users }}{{ $secrets = append $secrets .secretName }}{{ end }}
{{- with compact $secrets }}
- { apiGroups: [""], resources: [secrets], verbs: [create] }
- { apiGroups: [""], resources: [secrets], resourceNames: {{ toJson . }}, verbs: [get, patch] }
{{- end }}
{{- end }}

{{- include "weir.job" (dict "root" . "step" "prepare" "hooks" "pre-install,pre-upgrade,pre-rollback" "rules" (include "weir.rules.prepare" .)) }}
---
{{- include "weir.job" (dict "root" . "step" "finish" "hooks" "post-install,post-upgrade,post-rollback" "rules" (include "weir.rules.finish" .)) }}
