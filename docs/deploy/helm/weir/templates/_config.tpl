{{/* The files of a role's configuration: "proxy", "target" or "cache". A node joins them in the order of their names. */}}
{{- define "weir.config" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
1-node.toml: |
  role = {{ ternary "gateway" .role (eq .role "proxy") | quote }}
  dir = "/var/lib/weir"
  listen = "0.0.0.0:{{ .spec.portPublic }}"
  intra_control = "0.0.0.0:{{ .spec.portIntraControl }}"
  intra_data = "0.0.0.0:{{ .spec.portIntraData }}"
  join_secret = "/etc/weir-keys/join-secret"
  {{- /* YAML reads on and off without quotes as true and false. */}}
  intra_tls = {{ get (dict "true" "on" "false" "off") (toString $values.tls.betweenNodes) | default $values.tls.betweenNodes | quote }}
  pin = false
  {{- $hasEmptyDir := false }}
  {{- if eq .role "cache" }}
  mountpaths = ["/disks/0"]
  {{- $hasEmptyDir = or (not .spec.volume) (hasKey .spec.volume "emptyDir") }}
  {{- else }}
  replace_predecessor = true
  mountpaths = [{{ range $i, $mount := .spec.mounts }}{{ if $i }}, {{ end }}{{ $mount.path | toJson }}{{ end }}]
  {{- end }}
  {{- if eq .role "target" }}
  serve_clients = true
  {{- if $values.pureCache }}
  ephemeral = true
  {{- range .spec.mounts }}{{ $hasEmptyDir = or $hasEmptyDir (not .storageClass) }}{{ end }}
  {{- end }}
  {{- end }}
  {{- if $hasEmptyDir }}
  # The kubelet evicts pods when 85 % of its disk are in use.
  reserved_percent = 20
  {{- end }}
  {{- with ($values.redirect | default dict).networks }}

  [redirect]
  networks = {{ toJson . }}
  {{- end }}
  {{- if $values.tls.enabled }}

  [tls]
  certificate = "/etc/weir-tls/tls.crt"
  key = "/etc/weir-tls/tls.key"
  {{- end }}

  [auth]
  tokens = true
  open = ["health"]
  access_keys = [{{ range $i, $key := $values.auth.accessKeys }}{{ if $i }}, {{ end }}{ id = {{ $key.id | toJson }}, secret = {{ $key.secret | toJson }} }{{ end }}]
  {{- with $values.auth.trustedProxies }}
  trusted_proxies = {{ toJson . }}
  {{- end }}
  {{- if $values.ingress.enabled }}
  hosts = [{{ range $values.ingress.hosts }}{{ (kindIs "map" . | ternary . (dict "host" .)).host | trimPrefix "*" | toJson }}, {{ end }}]
  {{- end }}
  providers = [
    {{- with include "weir.identities" $root }}
    { issuer = "kubernetes", audiences = [{{ $root.Release.Name | toJson }}], users = [{{ . }}] },
    {{- end }}
    {{- range $values.auth.providers }}
    {{ include "weir.toml" . }},
    {{- end }}
  ]
2-config.toml: {{ $values.config | toJson }}
3-origins.toml: |
  # The origins of the values.
  {{- range $i, $origin := $values.origins }}
  [[origins]]
  {{- range $name, $value := omit $origin "secretName" }}
  {{ $name }} = {{ $value | toJson }}
  {{- end }}
  {{- if $origin.secretName }}
  keys_dir = "/etc/weir-origins/{{ $i }}"
  {{- end }}
  {{- end }}
{{- end }}

{{/* Only a new node needs the seeds, so a change of them restarts no pod. */}}
{{- define "weir.seeds" -}}
4-seeds.toml: |
  seeds = [
  {{- range $i := until (int (include "weir.size" (dict "root" . "spec" .Values.proxySpec))) }}
    "{{ include "weir.name" $ }}-proxy-{{ $i }}.{{ include "weir.name" $ }}-proxy:{{ $.Values.proxySpec.portIntraControl }}",
  {{- end }}
  ]
{{- end }}
