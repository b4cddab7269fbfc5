{{/* A job around Helm's work, with its account. It takes `step`, the `hooks` at which it runs, and its `rules`. */}}
{{- define "weir.job" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $name := printf "%s-%s" $root.Release.Name .step -}}
{{- $isFirst := eq .step "prepare" -}}
{{- $disks := list -}}
{{- range $values.targetSpec.mounts }}{{ $disks = append $disks .path }}{{ end -}}
{{- $plan := dict
  "release" $root.Release.Name
  "keysSecret" (ternary "" (include "weir.secret" $root) (not (empty $values.auth.existingSecret)))
  "gateways" (int (include "weir.size" (dict "root" $root "spec" $values.proxySpec)))
  "targets" (int (include "weir.size" (dict "root" $root "spec" $values.targetSpec)))
  "disks" $disks
  "claims" (include "weir.claims" $root)
  "endpoint" (include "weir.endpoint" $root)
  "hasOwnTls" (not (empty (include "weir.hasOwnTls" $root)))
  "buckets" $values.buckets "users" $values.users "cacheRules" $values.cacheRules -}}
{{- range $kind := list "ServiceAccount" "Role" "RoleBinding" }}
apiVersion: {{ ternary "v1" "rbac.authorization.k8s.io/v1" (eq $kind "ServiceAccount") }}
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" $root | nindent 4 }}
  {{- if $isFirst }}
  annotations:
    helm.sh/hook: {{ $.hooks }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
{{- if eq $kind "Role" }}
rules:
  {{- $.rules | nindent 2 }}
{{- else if eq $kind "RoleBinding" }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }}, namespace: {{ $root.Release.Namespace | quote }} }]
{{- end }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ int $values.jobs.deadlineSeconds }}
  # Tools without hooks apply the job like any other object, and can do so again once it is gone.
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels:
        {{- include "weir.selector" (dict "root" $root "role" .step) | nindent 8 }}
        {{- with $values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $values.jobs.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: 1
      {{- range $key, $value := dict "imagePullSecrets" $values.imagePullSecrets "nodeSelector" $values.proxySpec.nodeSelector "tolerations" $values.proxySpec.tolerations }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      securityContext:
        {{- include "weir.user" . | nindent 8 }}
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: {{ .step }}
          {{- include "weir.image" $root | nindent 10 }}
          args: [__kubernetes, {{ .step }}]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: WEIR_PLAN
              value: {{ toJson $plan | replace "$" "$$" | toJson }}
            {{- include "weir.administration" $root | nindent 12 }}
          resources:
            {{- toYaml $values.jobs.resources | nindent 12 }}
          volumeMounts:
            - { name: keys, mountPath: /etc/weir-keys, readOnly: true }
            {{- if include "weir.tlsSecret" $root }}
            - { name: tls, mountPath: /etc/weir-tls, readOnly: true }
            {{- end }}
      # Neither Secret exists before the first installation.
      volumes:
        - name: keys
          secret: { secretName: {{ include "weir.secret" $root }}, items: [{ key: token.key, path: token.key }], defaultMode: 0440, optional: {{ $isFirst }} }
        {{- with include "weir.tlsSecret" $root }}
        - name: tls
          secret: { secretName: {{ . }}, items: [{ key: ca.crt, path: ca.crt }], optional: {{ $isFirst }} }
        {{- end }}
{{- end }}
