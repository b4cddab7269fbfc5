{{- include "weir.defaults" . -}}
{{- with .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $.Release.Name }}
  labels:
    {{- include "weir.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "weir.tlsSecret" $ }}
  issuerRef: {{ toJson . }}
  # A signature by RSA would hold a shard up at each handshake.
  privateKey: { algorithm: ECDSA, size: 256 }
  usages: [digital signature, server auth]
  dnsNames:
    {{- range $service := list $.Release.Name (printf "%s-cache" $.Release.Name) }}
    - {{ $service }}
    - {{ $service }}.{{ $.Release.Namespace }}
    - {{ $service }}.{{ $.Release.Namespace }}.svc
    {{- end }}
    - "*.{{ $.Release.Name }}-proxy.{{ $.Release.Namespace }}.svc"
    - "*.{{ $.Release.Name }}-target.{{ $.Release.Namespace }}.svc"
    # For kubectl port-forward.
    - localhost
    {{- range $.Values.tls.dnsNames }}
    - {{ . | quote }}
    {{- end }}
{{- end }}
