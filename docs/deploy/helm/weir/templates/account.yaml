{{- include "weir.defaults" . -}}
{{- $account := include "weir.account" . }}
{{- if and $account (not .Values.serviceAccountName) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
{{- end }}
{{- if .Values.targetSpec.domainLabel }}
{{- $name := printf "weir:%s:%s" .Release.Namespace .Release.Name }}
---
# A target reads the labels of its host.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
rules: [{ apiGroups: [""], resources: [nodes], verbs: [get] }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name | quote }} }
subjects: [{ kind: ServiceAccount, name: {{ $account | quote }}, namespace: {{ .Release.Namespace | quote }} }]
{{- end }}
