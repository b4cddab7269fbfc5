{{- include "weir.defaults" . -}}
{{- if .Values.ingress.enabled }}
{{- $ingress := .Values.ingress }}
{{- if not $ingress.hosts }}{{ fail "ingress.enabled needs ingress.hosts" }}{{ end }}
{{- /* The settings of docs/examples/nginx.conf, for ingress-nginx. Other controllers ignore them. */}}
{{- $annotations := dict }}
{{- range $name, $value := dict "backend-protocol" (include "weir.scheme" . | upper) "proxy-body-size" "0" "proxy-request-buffering" "off"
  "proxy-buffering" "off" "proxy-read-timeout" "300" "proxy-send-timeout" "300" }}
{{- $_ := set $annotations (print "nginx.ingress.kubernetes.io/" $name) $value }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  annotations: {{ mergeOverwrite $annotations ($ingress.annotations | default dict) | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with $ingress.tls }}
  tls: {{ toJson . }}
  {{- end }}
  rules:
    {{- range $ingress.hosts }}
    - host: {{ (kindIs "map" . | ternary . (dict "host" .)).host | quote }}
      http:
        # Signatures cover the path, so Weir needs the root of its host name.
        paths: [{ path: /, pathType: Prefix, backend: { service: { name: {{ include "weir.name" $ }}, port: { name: public } } } }]
    {{- end }}
{{- end }}
