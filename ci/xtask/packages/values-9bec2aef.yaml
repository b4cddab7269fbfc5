# The default values of the chart of this release.
nodeImage: {name: weir, tag: '', pullPolicy: IfNotPresent}
imagePullSecrets: []
size: 3
stateStorage: 1Gi
stateStorageClass: ''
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
  mounts:
  - {path: /disks/0, size: 100Gi, storageClass: ''}
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  pdb: {enabled: true}
cacheSpec:
  enabled: false
  portPublic: 51080
  portIntraControl: 51082
  portIntraData: 51083
  volume: {}
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
auth:
  accessKeys: []
  existingSecret: ''
origins: []
cloud: {awsSecretName: ''}
serviceAccountName: ''
podLabels: {}
extraVolumes: []
extraVolumeMounts: []
config: ''
seccompProfile: {type: Unconfined}
monitoring:
  enabled: false
  tokenSecret: {name: weir-metrics, key: token}
