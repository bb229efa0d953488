# The number of nodes. Change it with `helm upgrade`, which refuses a number that would lose the quorum.
replicas: 3

quorum:
  # Only a majority of the nodes serves, so no child runs twice. Without it, all sides of a partition serve.
  enabled: true
  # The fewest nodes that the cluster will have. It also takes this many to found the cluster, so a new one may have at
  # most twice as many, less one. To shrink below it, first lower it in an upgrade of its own.
  minReplicas: 3

# No image is published: build deploy/Dockerfile, or your own image, and push it to your registry.
image:
  repository: process-hub
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Replaces the image's entry point.
command: []
# Replaces `node` and all its flags, for a program of your own. It must listen for nodes at port 7401, serve the admin
# API at 7501, and leave on SIGTERM. It gets these variables, which `args` can name as $(POD_NAME):
#   POD_NAME, POD_IP        the node's name and address
#   NODE_CLUSTER            the cluster's name
#   NODE_JOIN               the addresses to join, separated by commas
#   NODE_PARTITION          the hub setting `partition`
#   NODE_COOKIE_FILE, PROCESS_HUB_TOKEN_FILE
#   PROCESS_HUB_LEAVE_DELAY, PROCESS_HUB_LEAVE_TIMEOUT   leaveDelay and leaveTimeout, which `NodeBuilder::run` reads
#   NODE_TLS_DIR            for `TlsFiles::in_dir`, unless tls.source is `none`
#   NODE_DATA_DIR           with persistence
#   NODE_STORE_FILE         with a store
#   NODE_GATEWAY_FILE       with gateway.existingSecret
args: []
# Further flags, such as --hub=orders or --log-format=json.
extraArgs: []

# The cluster's name. Do not change it once the cluster runs.
cluster: default
# The text of the node's --config file. Changing it restarts the pods one by one.
config: |
  [hub]
  migration = "cold"
# The text of a manifest for --children.
children: ""

# A Secret with the keys `cookie` and `token`, each of at least 32 bytes. By default the chart creates one, and keeps it
# over upgrades. Tools that only render charts, such as Argo CD, would create new secrets each time: with them, set this
# and another tls.source.
existingSecret: ""

tls:
  # generated:   the chart creates an authority, with which an init container signs its pod's certificate
  # certManager: cert-manager issues one certificate, which names all pods
  # volume:      your volume has tls.crt, tls.key and ca.crt, or the files of `process-hub certificate`
  # none:        links between nodes are plaintext
  source: generated
  generated:
    # An image with `process-hub` on its path. Default: `image`.
    image: ""
  certManager:
    # An issuer that fills in ca.crt, such as a CA or Vault issuer: { name: my-ca, kind: ClusterIssuer }.
    issuerRef: {}
    # The certificate names this many pods, or `replicas` if that is more.
    maxReplicas: 32
  # A volume's source: { secret: { secretName: my-tls } }. For cert-manager's CSI driver, set the attribute
  # csi.cert-manager.io/uri-sans to processhub://default/${POD_NAME}.
  volume: {}

# A data directory for each node, from which the cluster returns after all pods have ended.
persistence:
  enabled: true
  size: 1Gi
  # Default: the default class.
  storageClass: ""

# The store of durable children: its URL, or a Secret with the key `url`. S3 takes its credentials from `envFrom`.
# A new `url` restarts the pods, except under a tool that only renders charts.
store:
  url: ""
  existingSecret: ""

admin:
  # Where the admin API listens; "[::]" for IPv6.
  address: 0.0.0.0
  # Host names under which it answers, beside those of its Service.
  hosts: []

# The gateway for applications, at port 7601 of the pods and of the Service NAME-gateway. It needs a store.
gateway:
  enabled: false
  # A Secret with the key `gateway.toml`: the file of --gateway, with listen = "0.0.0.0:7601". Its `tls` can name further
  # keys of the Secret. Nodes reread changed tokens and certificates. A program of your own (`args`) needs no Secret.
  existingSecret: ""
  service:
    type: ClusterIP
    # For your load balancer, which can poll /v1/ready at the gateway's port.
    annotations: {}

# Seconds for a node to move its children. A node that the quorum needs waits for two thirds of this.
# Running activities get two thirds too, so keep it above one and a half times their longest `TIMEOUT`.
leaveTimeout: 120
# Seconds for which a leaving node still serves, until the Service has dropped it.
leaveDelay: 5
# Seconds for which a new pod must stay ready before an upgrade replaces the next one. A node may find only after its first
# readiness that it cannot read the states. Raise this if your children start slowly, or put their moves off.
minReadySeconds: 15
# Whether the readiness probe does this waiting, as it must before Kubernetes 1.34. The Service then also waits for a pod that
# was unready, as after a restart of an older kubelet. Default: by the cluster's version. `helm template` cannot see that
# version, so set this there, or pass --kube-version.
probeWaits: null

podDisruptionBudget:
  enabled: true

resources:
  requests: { cpu: 100m, memory: 128Mi }
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

clusterDomain: cluster.local
serviceAccountName: ""
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# An entry replaces the chart's PROCESS_HUB_LEAVE_DELAY or PROCESS_HUB_LEAVE_TIMEOUT. The pod's grace period still follows the
# values leaveDelay and leaveTimeout.
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
# Default: prefer a machine without another node of this cluster.
affinity: {}
