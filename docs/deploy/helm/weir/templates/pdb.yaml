{{- if .Values.targetSpec.pdb.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "weir.name" . }}-target
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ if .Values.pureCache }}50%{{ else }}1{{ end }}
  selector:
    matchLabels:
      {{- include "weir.selector" (dict "root" . "role" "target") | nindent 6 }}
---
{{- end }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "weir.name" . }}-proxy
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  # A majority of the gateways must stay.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "weir.selector" (dict "root" . "role" "proxy") | nindent 6 }}
