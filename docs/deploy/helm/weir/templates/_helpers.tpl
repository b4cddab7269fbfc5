{{/*
Fills in values that are null, or that `--reuse-values` has left out because an earlier release lacked them. Each file begins
with it. The defaults are those of values.yaml, which a template cannot read.
*/}}
{{- define "weir.defaults" -}}
{{- $resources := dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "memory" "256Mi") -}}
{{- $sections := dict
  "tls" (dict "enabled" false "betweenNodes" "on")
  "csi" (dict "enabled" false "driverName" "weir" "kubeletDir" "/var/lib/kubelet" "memory" "1GiB" "mountsPerHost" 2 "priorityClassName" "system-node-critical")
  "service" (dict "type" "ClusterIP" "backends" "targets")
  "ingress" (dict "enabled" false)
  "jobs" (dict "deadlineSeconds" 86400 "resources" $resources) -}}
{{- range $name, $defaults := $sections }}
{{- $_ := set $.Values $name (get $.Values $name | default dict) }}
{{- range $key, $value := $defaults }}
{{- if not (hasKey (get $.Values $name) $key) }}{{ $_ := set (get $.Values $name) $key $value }}{{ end }}
{{- end }}
{{- end }}
{{- $user := dict "runAsNonRoot" true "runAsUser" 988 "runAsGroup" 988 "fsGroup" 988 "fsGroupChangePolicy" "OnRootMismatch" }}
{{- range $name, $empty := dict "podSecurityContext" $user "clusterDomain" "cluster.local" "pureCache" false "config" "" "buckets" list "users" list "cacheRules" list "serviceAccountAnnotations" dict }}
{{- $_ := set $.Values $name (get $.Values $name | default $empty) }}
{{- end }}
{{- end }}

{{/* The beginning of the names of all objects. */}}
{{- define "weir.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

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
{{ .Values.auth.existingSecret | default (printf "%s-keys" (include "weir.name" .)) }}
{{- end }}

{{- define "weir.size" -}}
{{- if not (kindIs "invalid" .spec.size) }}{{ .spec.size }}
{{- else if not (kindIs "invalid" .root.Values.size) }}{{ .root.Values.size }}
{{- else }}{{ fail "size is null: set it, or both proxySpec.size and targetSpec.size" }}
{{- end }}
{{- end }}

{{/* A digest of the values from which the StatefulSets make claims. */}}
{{- define "weir.claims" -}}
{{ list .Values.stateStorage .Values.stateStorageClass (ternary list .Values.targetSpec.mounts .Values.pureCache) | toJson | sha256sum }}
{{- end }}

{{- define "weir.imageName" -}}
"{{ .Values.nodeImage.name }}:{{ .Values.nodeImage.tag | default .Chart.AppVersion }}{{ with .Values.nodeImage.digest }}@{{ . }}{{ end }}"
{{- end }}

{{/* The directory of each host with the sockets of the CSI driver and the cache node. */}}
{{- define "weir.hostDir" -}}
/run/weir-csi/{{ .Values.csi.driverName }}
{{- end }}

{{- define "weir.image" -}}
image: {{ include "weir.imageName" . }}
imagePullPolicy: {{ .Values.nodeImage.pullPolicy }}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- range $key, $value := .Values.securityContext }}{{ $_ := set $context $key $value }}{{ end }}
securityContext: {{ toJson $context }}
{{- end }}

{{/* The security context of a pod. It takes the `seccomp` profile for the case that podSecurityContext names none. */}}
{{- define "weir.user" -}}
{{- $context := dict "seccompProfile" .seccomp }}
{{- range $key, $value := .root.Values.podSecurityContext }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $context $key $value }}{{ end }}
{{- end -}}
securityContext: {{ toJson $context }}
{{- end }}

{{/* A list of tolerations, after two that evict a pod from a lost host sooner than the default five minutes. */}}
{{- define "weir.impatient" -}}
{{- $first := list }}
{{- range list "not-ready" "unreachable" }}
{{- $first = append $first (dict "key" (print "node.kubernetes.io/" .) "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 30) }}
{{- end -}}
tolerations: {{ concat $first (. | default list) | toJson }}
{{- end }}

{{/* A value as TOML, in one line. */}}
{{- define "weir.toml" -}}
{{- $parts := list }}
{{- if kindIs "map" . }}
{{- range $key, $value := . }}{{ $parts = append $parts (printf "%s = %s" (toJson $key) (include "weir.toml" $value)) }}{{ end -}}
{ {{ join ", " $parts }} }
{{- else if kindIs "slice" . }}
{{- range . }}{{ $parts = append $parts (include "weir.toml" .) }}{{ end -}}
[{{ join ", " $parts }}]
{{- else }}{{ toJson . }}
{{- end }}
{{- end }}

{{/* The Secret with the certificate. Empty if there is none. */}}
{{- define "weir.tlsSecret" -}}
{{- if .Values.tls.secretName }}{{ .Values.tls.secretName }}
{{- else if .Values.tls.issuerRef }}{{ include "weir.name" . }}-tls
{{- else if .Values.tls.enabled }}{{ fail "tls.enabled needs tls.secretName or tls.issuerRef" }}
{{- end }}
{{- end }}

{{/* Not empty if the value `config` sets up HTTPS by itself. */}}
{{- define "weir.hasOwnTls" -}}
{{- if and (not .Values.tls.enabled) (regexMatch `(?m)^\s*(\[tls\]|tls\s*[.=])` .Values.config) }}true{{ end }}
{{- end }}

{{- define "weir.scheme" -}}
{{- if or .Values.tls.enabled (include "weir.hasOwnTls" .) }}https{{ else }}http{{ end }}
{{- end }}

{{- define "weir.endpoint" -}}
{{ include "weir.scheme" . }}://{{ include "weir.name" . }}.{{ .Release.Namespace }}.svc:{{ .Values.proxySpec.portPublic }}
{{- end }}

{{/* The service account of the nodes. Empty for the default one. */}}
{{- define "weir.account" -}}
{{- if .Values.serviceAccountName }}{{ .Values.serviceAccountName }}
{{- else if or .Values.serviceAccountAnnotations .Values.targetSpec.domainLabel }}{{ include "weir.name" . }}
{{- end }}
{{- end }}

{{/* The mappings from service accounts to users, as TOML. Empty if no user has one. */}}
{{- define "weir.identities" -}}
{{- range $user := .Values.users }}
{{- range $user.serviceAccounts -}}
{ is = {{ printf "system:serviceaccount:%s" (replace "/" ":" .) | toJson }}, user = {{ $user.name | toJson }} },
{{- end }}
{{- end }}
{{- end }}

{{/* The variables with which the jobs and mounts verify the nodes. Without ca.crt they trust public CAs and tls.crt. */}}
{{- define "weir.trust" -}}
- { name: AIS_CLIENT_CA, value: /etc/weir-tls/ca.crt }
- { name: AWS_CA_BUNDLE, value: /etc/weir-tls/tls.crt }
{{- end }}

{{/* The volume with those files, without the private key. It takes the `secret`, and whether that is `optional`. */}}
{{- define "weir.trustVolume" -}}
- name: weir-tls
  projected:
    sources:
      - secret: { name: {{ .secret }}, items: [{ key: tls.crt, path: tls.crt }], optional: {{ .optional }} }
      - secret: { name: {{ .secret }}, items: [{ key: ca.crt, path: ca.crt }], optional: true }
{{- end }}
