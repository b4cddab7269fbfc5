{{- include "weir.defaults" . -}}
{{- if .Values.csi.enabled -}}
{{- $csi := .Values.csi -}}
{{- $tlsSecret := include "weir.tlsSecret" . -}}
{{- if semverCompare "<1.29.0-0" .Capabilities.KubeVersion.Version -}}
{{- $installed := lookup "storage.k8s.io/v1" "CSIDriver" "" $csi.driverName -}}
{{- if and $installed (not (dig "spec" "podInfoOnMount" false $installed)) -}}
{{- fail (printf "podInfoOnMount is immutable before Kubernetes 1.29: run `kubectl delete csidriver %s`, then repeat this upgrade at once" $csi.driverName) -}}
{{- end -}}
{{- end -}}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ $csi.driverName }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  attachRequired: false
  fsGroupPolicy: None
  # The pod's namespace selects the staging directory. Without this, a pod could name any namespace.
  podInfoOnMount: true
  # The kubelet then brings a changed Secret to the mounts that run.
  requiresRepublish: true
  {{- if include "weir.identities" . }}
  tokenRequests: [{ audience: {{ .Release.Name | quote }} }]
  {{- end }}
  volumeLifecycleModes: [Ephemeral, Persistent]
{{- range $role := list "csi" "mounts" }}
{{- $selector := include "weir.selector" (dict "root" $ "role" $role) }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "weir.name" $ }}-{{ $role }}
  labels:
    {{- include "weir.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
spec:
  {{- if eq $role "mounts" }}
  # The mounts of a host end with this pod, so an upgrade leaves it alone.
  updateStrategy: { type: OnDelete }
  {{- end }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $selector | nindent 8 }}
    spec:
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      automountServiceAccountToken: false
      {{- with $csi.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with $csi.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations: {{ $csi.tolerations | default (list (dict "operator" "Exists")) | toJson }}
      securityContext: { runAsUser: 0, runAsGroup: 0 }
      {{- if eq $role "csi" }}
      containers:
        - name: driver
          image: {{ include "weir.imageName" $ }}
          imagePullPolicy: {{ $.Values.nodeImage.pullPolicy }}
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          args:
            - __csi
            - driver
            - --name={{ $csi.driverName }}
            - --host=$(HOST_NAME)
            - --listen=/registry/{{ $csi.driverName }}.sock
            - --mounter=/mounter/mounter.sock
          env:
            - name: HOST_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
          resources: { requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 256Mi } }
          volumeMounts:
            - { name: registry, mountPath: /registry }
            - { name: mounter, mountPath: /mounter }
      volumes:
        - { name: registry, hostPath: { path: {{ $csi.kubeletDir }}/plugins_registry, type: Directory } }
      {{- else }}
      # A mount must see its callers, to tell a killed writer from one that closes its file.
      hostPID: true
      containers:
        - name: mounter
          image: {{ include "weir.imageName" $ }}
          imagePullPolicy: {{ $.Values.nodeImage.pullPolicy }}
          securityContext: { privileged: true, readOnlyRootFilesystem: true }
          args:
            - __csi
            - mounter
            - --listen=/mounter/mounter.sock
            - --keys=/keys
            - --
            - --memory={{ $csi.memory }}
            - --staging=/staging
            - {{ if $.Values.cacheSpec.enabled }}--socket=/node/mount.sock{{ else }}--no-passthrough{{ end }}
          env:
            - { name: WEIR_ENDPOINT, value: {{ include "weir.endpoint" $ }} }
            {{- if $tlsSecret }}
            {{- include "weir.trust" . | nindent 12 }}
            {{- end }}
          resources:
            {{- $memory := printf "%v%si" (mulf (regexFind "[0-9.]+" $csi.memory) $csi.mountsPerHost) (regexFind "[KMGT]" $csi.memory) }}
            {{- $csi.resources | default (dict "requests" (dict "cpu" "100m" "memory" $memory)) | toYaml | nindent 12 }}
          volumeMounts:
            - { name: pods, mountPath: {{ $csi.kubeletDir }}/pods, mountPropagation: Bidirectional }
            - { name: mounter, mountPath: /mounter }
            - { name: node, mountPath: /node }
            - { name: keys, mountPath: /keys }
            - { name: staging, mountPath: /staging }
            {{- if $tlsSecret }}
            - { name: weir-tls, mountPath: /etc/weir-tls, readOnly: true }
            {{- end }}
      volumes:
        - { name: pods, hostPath: { path: {{ $csi.kubeletDir }}/pods, type: Directory } }
        - { name: node, hostPath: { path: {{ include "weir.hostDir" $ }}/node, type: DirectoryOrCreate } }
        - { name: keys, emptyDir: { medium: Memory } }
        # Files whose upload has failed must outlast this pod and a reboot.
        - name: staging
          {{- $csi.staging | default (dict "hostPath" (dict "path" (printf "%s/plugins/%s/staging" $csi.kubeletDir $csi.driverName) "type" "DirectoryOrCreate")) | toYaml | nindent 10 }}
        {{- with $tlsSecret }}
        {{- include "weir.trustVolume" (dict "secret" . "optional" false) | nindent 8 }}
        {{- end }}
      {{- end }}
        - { name: mounter, hostPath: { path: {{ include "weir.hostDir" $ }}/mounter, type: DirectoryOrCreate } }
{{- end }}
{{- end }}
