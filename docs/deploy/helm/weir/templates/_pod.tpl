{{/* The pod of a node. */}}
{{- define "weir.pod" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $spec := .spec -}}
{{- $name := printf "%s-%s" (include "weir.name" $root) .role -}}
{{- $selector := include "weir.selector" . -}}
{{- $isCache := eq .role "cache" -}}
{{- $isEphemeral := and (eq .role "target") $values.pureCache -}}
{{- $hasMounts := and $isCache $values.csi.enabled -}}
{{- $hasIdentities := include "weir.identities" $root -}}
{{- $tlsSecret := include "weir.tlsSecret" $root -}}
metadata:
  labels:
    {{- $selector | nindent 4 }}
    {{- if not $isCache }}
    weir/serves-clients: "true"
    {{- end }}
    {{- with $values.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    checksum/config: {{ include "weir.config" . | sha256sum }}
    weir/scheme: {{ include "weir.scheme" $root }}
    {{- if $isEphemeral }}
    weir/ephemeral: "true"
    {{- end }}
    {{- with $values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- with $values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  # Requests in progress end, then the journals are emptied.
  terminationGracePeriodSeconds: 60
  {{- with include "weir.account" $root }}
  serviceAccountName: {{ . | quote }}
  {{- end }}
  automountServiceAccountToken: false
  {{- with $values.priorityClassName }}
  priorityClassName: {{ . | quote }}
  {{- end }}
  {{- if or $spec.hostNetwork (and $values.hostNetwork (eq .role "target")) }}
  hostNetwork: true
  dnsPolicy: ClusterFirstWithHostNet
  {{- end }}
  {{- include "weir.user" (dict "root" $root "seccomp" $values.seccompProfile) | nindent 2 }}
  {{- with $spec.domainLabel }}
  initContainers:
    - name: domain
      {{- include "weir.image" $root | nindent 6 }}
      args: [__kubernetes, domain, $(HOST_NAME), {{ . | quote }}, /etc/weir-host/domain.toml]
      env:
        - name: HOST_NAME
          valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
      resources: { requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 256Mi } }
      volumeMounts:
        - { name: host, mountPath: /etc/weir-host }
        - { name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
  {{- end }}
  {{- if $hasMounts }}
  initContainers:
    - name: socket
      image: {{ include "weir.imageName" $root }}
      imagePullPolicy: {{ $values.nodeImage.pullPolicy }}
      securityContext:
        runAsNonRoot: false
        runAsUser: 0
        readOnlyRootFilesystem: true
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL], add: [CHOWN] }
        seccompProfile: { type: RuntimeDefault }
      args: [__csi, own, /run/weir, {{ ($values.securityContext | default dict).runAsUser | default $values.podSecurityContext.runAsUser | default 988 | int | quote }}]
      resources: { requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 256Mi } }
      volumeMounts: [{ name: socket, mountPath: /run/weir }]
  {{- end }}
  containers:
    - name: weir
      {{- include "weir.image" $root | nindent 6 }}
      args:
        - serve
        - --config=/etc/weir
        {{- if $spec.domainLabel }}
        - --config=/etc/weir-host
        {{- end }}
        {{- if $hasMounts }}
        - --mount-socket=/run/weir/mount.sock
        {{- end }}
        {{- /* A certificate cannot name the addresses of future pods. */}}
        - --advertise=public={{ if and $values.tls.enabled (not $isCache) }}$(POD_NAME).{{ $name }}.{{ $root.Release.Namespace }}.svc{{ else }}$(POD_IP){{ end }}
        - --advertise=intra-control={{ ternary "$(POD_IP)" (printf "$(POD_NAME).%s" $name) $isCache }}
        - --advertise=intra-data=$(POD_IP)
      env:
        - name: POD_IP
          valueFrom: { fieldRef: { fieldPath: status.podIP } }
        - name: POD_NAME
          valueFrom: { fieldRef: { fieldPath: metadata.name } }
        {{- if and (eq .role "target") (not $spec.domainLabel) }}
        # Each pod has an address of its own, so the nodes cannot see which of them share a host.
        - name: WEIR_FAILURE_DOMAIN
          valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
        {{- end }}
        # For `kubectl exec POD -- weir ...`.
        - name: WEIR_ENDPOINT
          {{- if eq .role "proxy" }}
          value: {{ include "weir.scheme" $root }}://{{ ternary (printf "$(POD_NAME).%s.%s.svc" $name $root.Release.Namespace) "127.0.0.1" $values.tls.enabled }}:{{ $spec.portPublic }}
          {{- else }}
          value: {{ include "weir.endpoint" $root }}
          {{- end }}
        - { name: WEIR_TOKEN_KEY_FILE, value: /etc/weir-keys/token.key }
        {{- if $tlsSecret }}
        - { name: AIS_CLIENT_CA, value: /etc/weir-tls/ca.crt }
        {{- end }}
        {{- with $values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $values.cloud.awsSecretName }}
      envFrom:
        - secretRef: { name: {{ . }} }
      {{- end }}
      ports:
        - { name: public, containerPort: {{ $spec.portPublic }} }
        - { name: intra-control, containerPort: {{ $spec.portIntraControl }} }
        - { name: intra-data, containerPort: {{ $spec.portIntraData }} }
      startupProbe:
        tcpSocket: { port: public }
        periodSeconds: 1
        failureThreshold: 900
      readinessProbe:
        {{- if regexMatch `client_auth\s*=\s*.required` $values.config }}
        # The kubelet has no certificate.
        tcpSocket: { port: public }
        {{- else }}
        httpGet: { port: public, path: "/v1/health?in_service=true", scheme: {{ include "weir.scheme" $root | upper }} }
        {{- end }}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 5
      # A restart helps no node that only lacks its cluster.
      livenessProbe:
        tcpSocket: { port: public }
        periodSeconds: 20
        failureThreshold: 6
      {{- if semverCompare ">=1.30.0-0" $root.Capabilities.KubeVersion.Version }}
      # The Service needs a moment to send new connections elsewhere.
      lifecycle: { preStop: { sleep: { seconds: 3 } } }
      {{- end }}
      resources:
        {{- $spec.resources | default (dict "requests" (dict "cpu" "100m" "memory" (ternary "512Mi" "1Gi" (eq .role "proxy")))) | toYaml | nindent 8 }}
      volumeMounts:
        - { name: config, mountPath: /etc/weir, readOnly: true }
        - { name: keys, mountPath: /etc/weir-keys, readOnly: true }
        - { name: state, mountPath: /var/lib/weir }
        - { name: keys, mountPath: /var/lib/weir/token.key, subPath: token.key, readOnly: true }
        {{- if $tlsSecret }}
        - { name: weir-tls, mountPath: /etc/weir-tls, readOnly: true }
        {{- end }}
        {{- if $spec.domainLabel }}
        - { name: host, mountPath: /etc/weir-host, readOnly: true }
        {{- end }}
        {{- if $hasIdentities }}
        - { name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
        {{- end }}
        {{- range $i, $origin := $values.origins }}
        {{- if $origin.secretName }}
        - { name: origin-{{ $i }}, mountPath: /etc/weir-origins/{{ $i }}, readOnly: true }
        {{- end }}
        {{- end }}
        {{- range $i, $mount := $spec.mounts }}
        - { name: disk-{{ $i }}, mountPath: {{ $mount.path }} }
        {{- end }}
        {{- if $isCache }}
        - { name: disk-0, mountPath: /disks/0 }
        {{- end }}
        {{- if $hasMounts }}
        - { name: socket, mountPath: /run/weir }
        {{- end }}
        {{- with $values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    {{- with $values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- if $isCache }}
    - { name: state, emptyDir: {} }
    - name: disk-0
      {{- $spec.volume | default (dict "emptyDir" dict) | toYaml | nindent 6 }}
    {{- end }}
    {{- if $isEphemeral }}
    - { name: state, emptyDir: {} }
    {{- range $i, $mount := $spec.mounts }}
    - name: disk-{{ $i }}
      {{- if $mount.storageClass }}
      ephemeral:
        volumeClaimTemplate:
          spec:
            accessModes: [ReadWriteOnce]
            storageClassName: {{ $mount.storageClass }}
            resources: { requests: { storage: {{ $mount.size }} } }
      {{- else }}
      emptyDir: {}
      {{- end }}
    {{- end }}
    {{- end }}
    {{- if $hasMounts }}
    - { name: socket, hostPath: { path: {{ include "weir.hostDir" $root }}/node, type: DirectoryOrCreate } }
    {{- end }}
    - name: config
      projected:
        defaultMode: 0440
        sources:
          - secret: { name: {{ $name }}-settings }
          {{- with $values.configSecretName }}
          - secret: { name: {{ . }}, items: [{ key: weir.toml, path: 5-secret.toml }] }
          {{- end }}
          # The job "finish" writes the ID of the cluster there.
          - configMap: { name: {{ include "weir.name" $root }}-cluster, optional: true }
    - name: keys
      secret: { secretName: {{ include "weir.secret" $root }}, defaultMode: 0440 }
    {{- with $tlsSecret }}
    # The second source wins. If the Secret has no ca.crt, `weir` in this pod trusts the certificate itself.
    - name: weir-tls
      projected:
        defaultMode: 0440
        sources:
          - secret: { name: {{ . }}, items: [{ key: tls.crt, path: ca.crt }] }
          - secret: { name: {{ . }} }
    {{- end }}
    {{- range $i, $origin := $values.origins }}
    {{- with $origin.secretName }}
    - name: origin-{{ $i }}
      secret: { secretName: {{ . }}, defaultMode: 0440 }
    {{- end }}
    {{- end }}
    {{- if $spec.domainLabel }}
    - { name: host, emptyDir: {} }
    {{- end }}
    {{- if or $spec.domainLabel $hasIdentities }}
    # The container "domain" reads its host's labels with this token, and a node the keys of service accounts.
    - name: account
      projected:
        sources:
          - serviceAccountToken: { path: token }
          - configMap: { name: kube-root-ca.crt }
          - downwardAPI: { items: [{ path: namespace, fieldRef: { fieldPath: metadata.namespace } }] }
    {{- end }}
  {{- with $spec.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if and $values.pureCache (not $isCache) }}
  {{- include "weir.impatient" $spec.tolerations | nindent 2 }}
  {{- else if $spec.tolerations }}
  tolerations:
    {{- toYaml $spec.tolerations | nindent 4 }}
  {{- end }}
  {{- if $spec.affinity }}
  affinity:
    {{- toYaml $spec.affinity | nindent 4 }}
  {{- end }}
  {{- if not $isCache }}
  # The nodes of a role get hosts and zones of their own, where there are enough.
  topologySpreadConstraints:
    {{- range $key := list "kubernetes.io/hostname" $values.targetSpec.domainLabel | compact | uniq }}
    - maxSkew: 1
      topologyKey: {{ $key }}
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- $selector | nindent 10 }}
    {{- end }}
  {{- end }}
{{- end }}
