{{- include "weir.defaults" . -}}
{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/instance: {{ .Release.Name }}
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [proxy, target, cache] }
  endpoints:
    - port: public
      path: /metrics
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ include "weir.name" . }}.{{ .Release.Namespace }}.svc
        ca: { secret: { name: {{ include "weir.tlsSecret" . }}, key: {{ .Values.monitoring.caKey | default "ca.crt" }} } }
      {{- end }}
      authorization:
        credentials:
          name: {{ .Values.monitoring.tokenSecret.name }}
          key: {{ .Values.monitoring.tokenSecret.key }}
{{- end }}
