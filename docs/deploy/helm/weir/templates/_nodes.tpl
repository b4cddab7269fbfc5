{{/* The nodes of a role: their addresses, and a pod with a state of its own for each. */}}
{{- define "weir.nodes" -}}
{{- $root := .root -}}
{{- $spec := .spec -}}
{{- $name := printf "%s-%s" (include "weir.name" $root) .role -}}
{{- $selector := include "weir.selector" . -}}
{{- $isCache := eq .role "cache" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ .role }}
spec:
  {{- if $isCache }}
  # A pod reaches only the cache node of its own host.
  internalTrafficPolicy: Local
  {{- else }}
  clusterIP: None
  # Nodes find each other before they are ready.
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- $selector | nindent 4 }}
  ports:
    - { name: public, port: {{ $spec.portPublic }} }
    - { name: intra-control, port: {{ $spec.portIntraControl }} }
    - { name: intra-data, port: {{ $spec.portIntraData }} }
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-settings
  labels:
    {{- include "weir.labels" $root | nindent 4 }}
stringData:
  {{- include "weir.config" . | nindent 2 }}
  {{- include "weir.seeds" $root | nindent 2 }}
---
apiVersion: apps/v1
kind: {{ ternary "DaemonSet" "StatefulSet" $isCache }}
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ .role }}
  annotations:
    weir/claims: {{ include "weir.claims" $root | quote }}
spec:
  {{- if not $isCache }}
  serviceName: {{ $name }}
  replicas: {{ include "weir.size" . }}
  # Gateways need each other to begin.
  podManagementPolicy: Parallel
  # The job "finish" replaces the pods of both sets, one at a time.
  updateStrategy: { type: OnDelete }
  {{- end }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    {{- include "weir.pod" . | nindent 4 }}
  {{- if not (or $isCache (and (eq .role "target") $root.Values.pureCache)) }}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $root.Values.stateStorageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ $root.Values.stateStorage }} } }
    {{- range $i, $mount := $spec.mounts }}
    - metadata:
        name: disk-{{ $i }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $mount.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ $mount.size }} } }
    {{- end }}
  {{- end }}
{{- end }}
