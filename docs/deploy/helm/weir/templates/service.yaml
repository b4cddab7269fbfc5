{{- include "weir.defaults" . -}}
# For clients: any gateway answers. The AIS API redirects them to the targets' own addresses, the S3 API only with redirect.networks.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "weir.selector" (dict "root" . "role" "proxy") | nindent 4 }}
  ports:
    - { name: public, port: {{ .Values.proxySpec.portPublic }}, targetPort: public }
