{{- include "weir.defaults" . -}}
{{- with .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "weir.name" $ }}
  labels:
    {{- include "weir.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "weir.tlsSecret" $ }}
  issuerRef: {{ toJson . }}
  # A signature by RSA would hold a shard up at each handshake.
  privateKey: { algorithm: ECDSA, size: 256 }
  usages: [digital signature, server auth]
  dnsNames:
    {{- range $service := list (include "weir.name" $) (printf "%s-cache" (include "weir.name" $)) }}
    - {{ $service }}
    - {{ $service }}.{{ $.Release.Namespace }}
    - {{ $service }}.{{ $.Release.Namespace }}.svc
    - {{ $service }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
    {{- end }}
    - "*.{{ include "weir.name" $ }}-proxy.{{ $.Release.Namespace }}.svc"
    - "*.{{ include "weir.name" $ }}-proxy.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}"
    - "*.{{ include "weir.name" $ }}-target.{{ $.Release.Namespace }}.svc"
    - "*.{{ include "weir.name" $ }}-target.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}"
    # For kubectl port-forward.
    - localhost
    {{- range $.Values.tls.dnsNames }}
    - {{ . | quote }}
    {{- end }}
{{- end }}
