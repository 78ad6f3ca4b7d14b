# cluster/docs/operate/kubernetes.md is the manual. A key that is not described here is an error.

image:
  # Required. Build the image from cluster/package/Dockerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Required: the values of zoneLabel to run in. Every pool has one StatefulSet in each.
zones: []
zoneLabel: topology.kubernetes.io/zone
skuLabel: node.kubernetes.io/instance-type

# Hardware profiles by the value of skuLabel, each a built-in name or the text of a TOML file. They override a pool's profile.
skuProfiles: {}

# s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX, with the credentials in envFrom;
# or file:///PATH, with a shared volume. It cannot change later.
deepStore: ""

# Names under which clients outside Kubernetes reach the Services. They go into the certificates.
allowedHosts: []
clusterDomain: cluster.local

# A pool has roles and replicasPerZone, and may override any key of `defaults`. Set a pool to null to leave it out.
# replicasPerZone is a number, or a map such as {a: 2, b: 1}.
pools:
  controller:
    roles: [controller]
    replicasPerZone: 1
  broker:
    roles: [broker]
    replicasPerZone: 1
  server:
    roles: [server]
    replicasPerZone: 1

defaults:
  # Runs the pool only on nodes with this value of skuLabel.
  sku: ""
  profile: dedicated
  # Flags of `gamay start`, such as {weight: 200, tags: [sales_OFFLINE]}. The chart itself sets addresses, ports and identity.
  flags: {}
  # Requests default to the limits. Whole CPUs then become exclusive under the kubelet's static CPU policy.
  resources:
    limits:
      cpu: 4
      memory: 16Gi
  storage:
    className: local-storage
    size: 100Gi
  # How long a pod may take to join and to open its segments before it is restarted.
  startupSeconds: 1800
  # These go into the pod as they are.
  annotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []

securityContext:
  # The user, group and fsGroup of all pods. It overrides the image's user.
  userId: 10001
  # A file under the kubelet's seccomp directory, for the pools. Default: RuntimeDefault.
  seccompLocalhostProfile: ""

services:
  controller:
    type: ClusterIP
    annotations: {}
    # A load and a console session each belong to one controller.
    sessionAffinity: ClientIP
  broker:
    type: ClusterIP
    annotations: {}
    # HTTP cursors need ClientIP.
    sessionAffinity: None

maintenance:
  # After this time a pod that has not come back loses its claim, and its replicas are rebuilt. From 600 to 604800.
  maxAwaySeconds: 86400
  # Lets the only replica, broker or controller stop.
  allowDowntime: false

# After the loss of the Secret: the first controller replaces the user `admin` at each start.
resetAdmin: false

# Joins a cluster that runs elsewhere instead of founding one.
existingCluster: {}
#  controllers: [https://10.0.0.1:9000]
#  seeds: [10.0.0.1]
#  secret: gamay-admin      # with the keys ca.pem and token

operator:
  replicas: 2
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  # By default these are generated once and read back at each upgrade. `helm template` cannot read them back, so give them here.
  credentials: {}
  #  ca.crt: PEM
  #  tls.crt: PEM for RELEASE-operator.NAMESPACE.svc
  #  tls.key: PEM
  #  webhook-key: 32 to 63 random lower-case letters and digits
