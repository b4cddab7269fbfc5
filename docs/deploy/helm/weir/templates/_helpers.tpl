{{- define "weir.labels" -}}
app.kubernetes.io/name: weir
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "weir.selector" -}}
app.kubernetes.io/name: weir
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .role }}
{{- end }}

{{- define "weir.secret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-keys" .Release.Name) }}
{{- end }}

{{- define "weir.size" -}}
{{- if kindIs "invalid" .spec.size }}{{ .root.Values.size }}{{ else }}{{ .spec.size }}{{ end }}
{{- end }}

{{/* weir.toml of a role: "proxy", "target" or "cache". */}}
{{- define "weir.config" -}}
{{- $root := .root -}}
{{- $proxy := $root.Values.proxySpec -}}
role = {{ ternary "gateway" .role (eq .role "proxy") | quote }}
dir = "/var/lib/weir"
listen = "0.0.0.0:{{ .spec.portPublic }}"
intra_control = "0.0.0.0:{{ .spec.portIntraControl }}"
intra_data = "0.0.0.0:{{ .spec.portIntraData }}"
seeds = [
{{- range $i := until (int (include "weir.size" (dict "root" $root "spec" $proxy))) }}
  "{{ $root.Release.Name }}-proxy-{{ $i }}.{{ $root.Release.Name }}-proxy:{{ $proxy.portIntraControl }}",
{{- end }}
]
join_secret = "/etc/weir-keys/join-secret"
mountpaths = [{{ if eq .role "target" }}{{ range $i, $mount := .spec.mounts }}{{ if $i }}, {{ end }}{{ $mount.path | quote }}{{ end }}{{ else if eq .role "cache" }}"/disks/0"{{ end }}]
pin = false
{{- with $root.Values.config }}
{{ . }}
{{- end }}

[auth]
tokens = true
access_keys = [{{ range $i, $key := $root.Values.auth.accessKeys }}{{ if $i }}, {{ end }}{ id = {{ $key.id | quote }}, secret = {{ $key.secret | quote }} }{{ end }}]
{{- range $root.Values.origins }}

[[origins]]
{{- range $name, $value := . }}
{{ $name }} = {{ $value | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{/* The nodes of a role: their addresses, and a pod with a state of its own for each. */}}
{{- define "weir.nodes" -}}
{{- $root := .root -}}
{{- $spec := .spec -}}
{{- $name := printf "%s-%s" $root.Release.Name .role -}}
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
  name: {{ $name }}-config
  labels:
    {{- include "weir.labels" $root | nindent 4 }}
stringData:
  weir.toml: |
    {{- include "weir.config" . | nindent 4 }}
---
apiVersion: apps/v1
kind: {{ ternary "DaemonSet" "StatefulSet" $isCache }}
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ .role }}
spec:
  {{- if not $isCache }}
  serviceName: {{ $name }}
  replicas: {{ include "weir.size" . }}
  # Gateways need each other to begin.
  podManagementPolicy: Parallel
  {{- end }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $selector | nindent 8 }}
        {{- with $root.Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ include "weir.config" . | sha256sum }}
    spec:
      {{- with $root.Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # Requests in progress end, then the journals are emptied.
      terminationGracePeriodSeconds: 60
      {{- with $root.Values.serviceAccountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 988
        runAsGroup: 988
        fsGroup: 988
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          {{- toYaml $root.Values.seccompProfile | nindent 10 }}
      containers:
        - name: weir
          image: "{{ $root.Values.nodeImage.name }}:{{ $root.Values.nodeImage.tag | default $root.Chart.AppVersion }}"
          imagePullPolicy: {{ $root.Values.nodeImage.pullPolicy }}
          args:
            - serve
            - --config=/etc/weir/weir.toml
            - --advertise=public=$(POD_IP)
            - --advertise=intra-control={{ ternary "$(POD_IP)" (printf "$(POD_NAME).%s" $name) $isCache }}
            - --advertise=intra-data=$(POD_IP)
          env:
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          {{- with $root.Values.cloud.awsSecretName }}
          envFrom:
            - secretRef: { name: {{ . }} }
          {{- end }}
          ports:
            - { name: public, containerPort: {{ $spec.portPublic }} }
            - { name: intra-control, containerPort: {{ $spec.portIntraControl }} }
            - { name: intra-data, containerPort: {{ $spec.portIntraData }} }
          # A node takes connections of clients when it is ready.
          startupProbe:
            tcpSocket: { port: public }
            periodSeconds: 2
            failureThreshold: 150
          readinessProbe:
            tcpSocket: { port: public }
            periodSeconds: 5
          livenessProbe:
            tcpSocket: { port: public }
            periodSeconds: 20
            failureThreshold: 6
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          {{- with $spec.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - { name: config, mountPath: /etc/weir, readOnly: true }
            - { name: keys, mountPath: /etc/weir-keys, readOnly: true }
            - { name: state, mountPath: /var/lib/weir }
            - { name: keys, mountPath: /var/lib/weir/token.key, subPath: token.key, readOnly: true }
            {{- range $i, $mount := $spec.mounts }}
            - { name: disk-{{ $i }}, mountPath: {{ $mount.path }} }
            {{- end }}
            {{- if $isCache }}
            - { name: disk-0, mountPath: /disks/0 }
            {{- end }}
            {{- with $root.Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with $root.Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if $isCache }}
        - { name: state, emptyDir: {} }
        - name: disk-0
          {{- $spec.volume | default (dict "emptyDir" dict) | toYaml | nindent 10 }}
        {{- end }}
        - name: config
          secret: { secretName: {{ $name }}-config, defaultMode: 0440 }
        - name: keys
          secret: { secretName: {{ include "weir.secret" $root }}, defaultMode: 0440 }
      {{- with $spec.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $spec.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $spec.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- else }}
      {{- if not $isCache }}
      # Nodes of a role on hosts of their own, where there are enough.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- $selector | nindent 14 }}
      {{- end }}
      {{- end }}
  {{- if not $isCache }}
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
