{{/* A job around Helm's work, with its account. It takes `step`, the `hooks` at which it runs, and its `rules`.
A step without hooks runs all the time. */}}
{{- define "weir.job" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $name := printf "%s-%s" (include "weir.name" $root) .step -}}
{{- $isFirst := eq .step "prepare" -}}
{{- $disks := list -}}
{{- range $values.targetSpec.mounts }}{{ $disks = append $disks .path }}{{ end -}}
{{- $plan := dict
  "release" $root.Release.Name
  "name" (include "weir.name" $root)
  "pureCache" $values.pureCache
  "keysSecret" (ternary "" (include "weir.secret" $root) (not (empty $values.auth.existingSecret)))
  "gateways" (int (include "weir.size" (dict "root" $root "spec" $values.proxySpec)))
  "targets" (int (include "weir.size" (dict "root" $root "spec" $values.targetSpec)))
  "disks" $disks
  "claims" (include "weir.claims" $root)
  "endpoint" (include "weir.endpoint" $root)
  "hasOwnTls" (not (empty (include "weir.hasOwnTls" $root))) -}}
{{- if .hooks }}
{{- $_ := set $plan "declared" (pick $values "buckets" "users" "cacheRules") }}
{{- else if $values.monitoring.enabled }}
{{- $_ := set $plan "metricsToken" $values.monitoring.tokenSecret }}
{{- end }}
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
apiVersion: {{ empty .hooks | ternary "apps/v1" "batch/v1" }}
kind: {{ empty .hooks | ternary "Deployment" "Job" }}
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" $root | nindent 4 }}
{{- if .hooks }}
  annotations:
    helm.sh/hook: {{ .hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # A pod that was evicted or killed is replaced, and its successor continues. A refusal ends the job at once.
  backoffLimit: 4
  podFailurePolicy:
    rules:
      - { action: Ignore, onPodConditions: [{ type: DisruptionTarget, status: "True" }] }
      - { action: FailJob, onExitCodes: { operator: NotIn, values: [137, 143] }, onPodConditions: [] }
  activeDeadlineSeconds: {{ int $values.jobs.deadlineSeconds }}
  # Tools without hooks apply the job like any other object, and can do so again once it is gone.
  ttlSecondsAfterFinished: 600
{{- else }}
spec:
  selector:
    matchLabels:
      {{- include "weir.selector" (dict "root" $root "role" .step) | nindent 6 }}
{{- end }}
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
      restartPolicy: {{ empty .hooks | ternary "Always" "Never" }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: 1
      {{- range $key, $value := dict "imagePullSecrets" $values.imagePullSecrets "nodeSelector" $values.proxySpec.nodeSelector "priorityClassName" $values.priorityClassName }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- include "weir.impatient" $values.proxySpec.tolerations | nindent 6 }}
      {{- include "weir.user" (dict "root" $root "seccomp" (dict "type" "RuntimeDefault")) | nindent 6 }}
      containers:
        - name: {{ .step }}
          {{- include "weir.image" $root | nindent 10 }}
          args: [__kubernetes, {{ .step }}]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: WEIR_PLAN
              value: {{ toJson $plan | replace "$" "$$" | toJson }}
            - { name: WEIR_TOKEN_KEY_FILE, value: /etc/weir-keys/token.key }
            {{- if include "weir.tlsSecret" $root }}
            {{- include "weir.trust" . | nindent 12 }}
            {{- end }}
          resources:
            {{- toYaml $values.jobs.resources | nindent 12 }}
          volumeMounts:
            - { name: keys, mountPath: /etc/weir-keys, readOnly: true }
            {{- if include "weir.tlsSecret" $root }}
            - { name: weir-tls, mountPath: /etc/weir-tls, readOnly: true }
            {{- end }}
      # Neither Secret exists before the first installation.
      volumes:
        - name: keys
          secret: { secretName: {{ include "weir.secret" $root }}, items: [{ key: token.key, path: token.key }], defaultMode: 0440, optional: {{ $isFirst }} }
        {{- with include "weir.tlsSecret" $root }}
        {{- include "weir.trustVolume" (dict "secret" . "optional" $isFirst) | nindent 8 }}
        {{- end }}
{{- end }}
