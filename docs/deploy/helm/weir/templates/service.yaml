{{- include "weir.defaults" . -}}
# For clients: any node answers. The AIS API redirects them to the targets' own addresses, the S3 API only with redirect.networks.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- if eq .Values.service.backends "gateways" }}
    {{- include "weir.selector" (dict "root" . "role" "proxy") | nindent 4 }}
    {{- else }}
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: {{ .Release.Name }}
    # The targets. The steward leaves this label on the gateways only while too few targets are ready.
    weir/serves-clients: "true"
    {{- end }}
  ports:
    - { name: public, port: {{ .Values.proxySpec.portPublic }}, targetPort: public }
