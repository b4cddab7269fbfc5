# Values have the names of the Helm chart of AIStore (ais-k8s) where they mean the same.

nodeImage:
  name: weir          # the image of `cargo xtask package image`, in a registry of yours
  tag: ""             # default: the version of the chart
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Number of gateways (proxies) and of targets, unless the sections below say otherwise. Gateways agree by majority: run
# 1, 3 or 5 of them.
size: 3

# The state of each node. It holds the node's identity, so it must outlive its pod.
stateStorage: 1Gi
stateStorageClass: ""

proxySpec:
  size: null
  portPublic: 51080
  portIntraControl: 51082
  portIntraData: 51083
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

targetSpec:
  size: null
  portPublic: 51081
  portIntraControl: 51082
  portIntraData: 51083
  # One volume for each disk. Local volumes are the fastest; the path stays the same for the life of the cluster, because
  # it decides where objects are.
  mounts:
    - path: /disks/0
      size: 100Gi
      storageClass: ""
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  pdb:
    enabled: true     # one target at a time may be evicted from its host

# A cache node on each host that nodeSelector chooses. It owns no names, so hosts may come and go. Pods on such a host
# read through it at the service RELEASE-cache.
cacheSpec:
  enabled: false
  portPublic: 51080
  portIntraControl: 51082
  portIntraData: 51083
  # The node fills the file system of this volume up to space.highwm. An emptyDir is on the disk of the kubelet, which
  # evicts pods when that is 85 % full. A volume of its own is better: { ephemeral: { volumeClaimTemplate: ... } }.
  volume: {}          # default: an emptyDir
  resources: {}
  nodeSelector: {}    # such as nvidia.com/gpu.present: "true"
  tolerations: []
  affinity: {}

# Credentials. Every client needs one, because the nodes listen beyond loopback.
auth:
  # For S3: a list of { id, secret }.
  accessKeys: []
  # A Secret with the keys "join-secret" (of the nodes) and "token.key" (which signs bearer tokens). Without a name the
  # chart makes one and keeps it.
  existingSecret: ""

# Origins of remote buckets, as [[origins]] in weir.toml.
origins: []
# - provider: s3
#   endpoint: https://s3.eu-central-1.amazonaws.com
#   region: eu-central-1
cloud:
  awsSecretName: ""   # a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for origins without keys of their own

# For the identities of clouds: an existing service account with a role, and labels such as azure.workload.identity/use.
serviceAccountName: ""
podLabels: {}
# Further files of the nodes, such as certificates or the key_file of an origin.
extraVolumes: []
extraVolumeMounts: []

# More lines for weir.toml, before its sections.
config: ""

# Nodes need io_uring, which the default profiles of container runtimes refuse. Name a profile that allows it:
# { type: Localhost, localhostProfile: profiles/weir.json }. docs/guide/operations.md has the command that makes one.
seccompProfile:
  type: Unconfined

# A ServiceMonitor for the Prometheus operator. The Secret has a read-only token: weir token --read-only.
monitoring:
  enabled: false
  tokenSecret: { name: weir-metrics, key: token }
