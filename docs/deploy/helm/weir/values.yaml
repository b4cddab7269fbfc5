# Values have the names of the Helm chart of AIStore (ais-k8s) where they mean the same.

nodeImage:
  name: weir          # the image of `cargo xtask package image`, in a registry of yours
  tag: ""             # a string, so quote "1.10". Default: the version of the chart
  digest: ""          # sha256:..., which takes precedence over the tag
  pullPolicy: IfNotPresent
imagePullSecrets: []

fullnameOverride: ""  # replaces the release's name in the names of all objects. It cannot change after the installation
clusterDomain: cluster.local

# Runs the targets on ephemeral disks, and replaces lost hosts automatically. The cluster then refuses local (ais://)
# buckets and write-back. Each of targetSpec.mounts is an ephemeral volume of its storageClass, or else an emptyDir.
pureCache: false

# Puts the targets on their hosts' network. proxySpec, targetSpec and cacheSpec also take this key. Roles with it can
# share a host only if all their ports differ.
hostNetwork: false

# Number of gateways (proxySpec) and of targets (storage nodes), unless set below. Gateways need a Raft quorum: run
# 1, 3 or 5 of them. An upgrade with a smaller size decommissions the surplus nodes, and deletes their volume claims.
size: 3

# The state of each node. It holds the node's identity, so it must outlive its pod.
stateStorage: 1Gi
stateStorageClass: ""

proxySpec:
  size: null
  portPublic: 51080
  portIntraControl: 51082
  portIntraData: 51083
  resources: {}       # default: requests of 100m and 512Mi. A node sizes its caches and queues to its memory limit
  nodeSelector: {}
  tolerations: []
  affinity: {}

targetSpec:
  size: null
  portPublic: 51081
  portIntraControl: 51082
  portIntraData: 51083
  # One volume for each disk. Local volumes are the fastest; the path stays the same for the life of the cluster, because
  # it decides where objects are. You can append disks, but not remove one.
  mounts:
    - path: /disks/0
      size: 100Gi
      storageClass: ""
  # The node label that defines failure domains for replication and erasure coding, such as topology.kubernetes.io/zone.
  # The targets get RBAC permission to read Nodes for it. Without a label, each host is a failure domain.
  domainLabel: ""
  resources: {}       # default: requests of 100m and 1Gi
  nodeSelector: {}
  tolerations: []
  affinity: {}
  pdb:
    enabled: true     # one target at a time may be evicted from its host, or half of them with pureCache

# A cache node on each host that nodeSelector chooses. It owns no objects, so hosts may come and go. Pods on such a host
# read through it at the service RELEASE-cache.
cacheSpec:
  enabled: false
  portPublic: 51080
  portIntraControl: 51082
  portIntraData: 51083
  # The node fills the file system of this volume up to space.highwm. An emptyDir is on the disk of the kubelet, so the
  # node leaves a fifth of that free. A volume of its own is better: { ephemeral: { volumeClaimTemplate: ... } }.
  volume: {}          # default: an emptyDir
  resources: {}       # default: requests of 100m and 1Gi
  nodeSelector: {}    # such as nvidia.com/gpu.present: "true"
  tolerations: []
  affinity: {}

# A CSI driver, with which pods get a bucket as a volume. It reads through the cache node of the host, if there is one.
# The namespace needs the Pod Security level "privileged" for it.
csi:
  enabled: false
  driverName: weir    # each release in a Kubernetes cluster needs a name of its own
  kubeletDir: /var/lib/kubelet
  memory: 1GiB        # the memory budget of each mount
  mountsPerHost: 2    # the expected number, for the default memory request
  # The volume for files that are being written, or whose upload has failed. An emptyDir would lose them with the pod.
  staging: {}         # default: the hostPath KUBELETDIR/plugins/DRIVERNAME/staging
  resources: {}       # of the pod that runs all mounts of a host. Default: requests of 100m and memory * mountsPerHost
  priorityClassName: system-node-critical    # GKE admits this class outside kube-system only with a ResourceQuota
  nodeSelector: {}
  tolerations: []     # default: all taints, because a pod on any host may need a volume

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}
  backends: targets   # or gateways, which then relay all S3 traffic

# An Ingress for that Service. Set auth.trustedProxies with it.
ingress:
  enabled: false
  className: ""
  annotations: {}     # added to the chart's settings for ingress-nginx
  hosts: []           # such as [weir.example.com]
  tls: []             # such as [{ hosts: [weir.example.com], secretName: weir-ingress }]

# Redirects large GETs of S3 clients to the targets: docs/reference/routing.md.
redirect:
  # The pod network, as in [10.244.0.0/16]. With a NodePort or LoadBalancer, outside clients can appear to come from it.
  networks: []

tls:
  enabled: false      # HTTPS for clients
  # A Secret with tls.crt, tls.key and, for a private CA, ca.crt. The nodes reload it without a restart.
  # docs/guide/kubernetes.md lists the names that the certificate needs.
  secretName: ""
  # An issuer of cert-manager, as in { name: my-ca, kind: ClusterIssuer }. The chart then asks it for that Secret.
  issuerRef: {}
  dnsNames: []        # additional SANs of that certificate
  # mTLS between nodes: "off", "on" or "required". "on" still accepts nodes that do not encrypt, so an upgrade from
  # "off" must pass through it.
  betweenNodes: "on"

# Credentials. Every client needs one, because the nodes listen beyond loopback.
auth:
  # For S3: a list of { id, secret }. Both are strings: quote a value that looks like a number.
  accessKeys: []
  # A Secret with the keys "join-secret" (of the nodes) and "token.key" (which signs bearer tokens). Without a name the
  # job "prepare" makes one, which outlasts the release.
  existingSecret: ""
  # The networks of the Ingress controller or HTTP load balancer. Each address in them can claim to be any client.
  trustedProxies: []
  # OIDC providers, with the keys of [[auth.providers]] in weir.toml. Mount their files with extraVolumes.
  providers: []
  # - issuer: https://login.example.com
  #   audiences: [weir]
  #   person: email
  #   users: [{ claim: groups, is: ml, user: trainer }]

# Origins of remote buckets, as [[origins]] in weir.toml.
origins: []
# - provider: s3
#   endpoint: https://s3.eu-central-1.amazonaws.com
#   region: eu-central-1
#   secretName: origin-keys   # with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or token, sas or key.json
cloud:
  awsSecretName: ""   # a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for origins without keys of their own

# Each installation and upgrade creates or updates these. A user or rule that you remove here is deleted, but never a
# bucket. Those that the values have never named are left alone.
buckets: []
# - name: ais://results
#   properties: { ec.enabled: true, ec.objsize_limit: -1, ec.parity_slices: 1 }
users: []
# - name: trainer
#   read: [s3://datasets]           # also write, allow and admin, as `weir user add` has them
#   secretName: weir-trainer        # gets a key of the user, and the endpoint
#   serviceAccounts: [ml/trainer]   # NAMESPACE/NAME or NAMESPACE/*: pods with these act as the user, without a key
cacheRules: []
# - uri: s3://datasets/train/       # a bucket, a directory with its slash, or a prefix that ends with *
#   pin: true                       # also budget, cache, maxAge, immutable, metadataTtl, size, writeBack, maxPending,
#                                   # maxPendingChanges and pendingReplicas, as `weir cache set` has them

# For cloud workload identity: an existing service account with a role, or the annotations of one that the chart makes,
# such as eks.amazonaws.com/role-arn. Azure also needs the label azure.workload.identity/use.
serviceAccountName: ""
serviceAccountAnnotations: {}
podLabels: {}
podAnnotations: {}    # a change triggers a rolling restart
priorityClassName: ""
extraEnv: []
# Further files of the nodes, such as certificates or the key_file of an origin.
extraVolumes: []
extraVolumeMounts: []

# More of the nodes' configuration, in TOML. Its sections and lists are merged with those of the chart.
config: ""
# A Secret with still more of it, under the key weir.toml.
configSecretName: ""

# For all pods but those of the CSI driver. On OpenShift, set the three IDs to null, and seccompProfile to RuntimeDefault.
podSecurityContext: { runAsNonRoot: true, runAsUser: 988, runAsGroup: 988, fsGroup: 988, fsGroupChangePolicy: OnRootMismatch }
securityContext: {}   # of their containers. Default: a read-only root, no capabilities and no privilege escalation

# RuntimeDefault blocks io_uring, so nodes fall back to epoll and use more CPU. To confine them and keep io_uring, put
# this chart's seccomp.json on the hosts, and name it: { type: Localhost, localhostProfile: profiles/weir.json }.
seccompProfile:
  type: Unconfined

# The jobs "prepare" and "finish", which drain nodes and replace pods, and the steward. They run where gateways may run.
jobs:
  deadlineSeconds: 86400
  podAnnotations: {}
  resources: { requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 256Mi } }

# A ServiceMonitor for the Prometheus operator. The steward creates the Secret and renews its token, unless you made it.
monitoring:
  enabled: false
  labels: {}          # such as release: kube-prometheus-stack
  caKey: ca.crt       # the key of the TLS Secret that Prometheus trusts. Use tls.crt if it has no ca.crt
  tokenSecret: { name: weir-metrics, key: token }
