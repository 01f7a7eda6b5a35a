# Your copy of the image that `cargo x package static image` builds: no public registry has it.
# `tag` is the version of the chart's application by default.
image:
  repository: dovetail
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Directives of dovetail.conf, for all servers.
config:
  # A share of the container's memory limit: see server/packaging/README.md.
  maxmemory: auto
  maxmemory-policy: noeviction
  appendonly: "yes"
  # Lets dovetail-check restore any second of the last week. Raise the size together with persistence.size, and
  # write "off" if you turn appendonly off.
  history-retention: 7d 1gb

# Name of a secret with the key `password`. Without it, every pod of the cluster that reaches the service can read
# and change the data.
passwordSecret: ""

# Servers that follow the primary and answer reads, at the service NAME-replicas.
replicas: 0

# With 3 or more, this many servers elect their own primary, and replace it when it fails (`quorum-members`). Clients
# find the primary with Sentinel's commands, at the service NAME. Choose the number when you install the chart, and
# leave `replicas` at 0.
members: 0

resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    memory: 512Mi

# Each server keeps its data in a volume of its own.
persistence:
  size: 2Gi
  # The default class of the cluster if empty.
  storageClass: ""

service:
  type: ClusterIP
  port: 6379

# The group that owns the volumes; the server runs as this user. OpenShift chooses both: set them to null there.
user: 65534
group: 65534

nodeSelector: {}
tolerations: []
# By default, members prefer different nodes.
affinity: {}
