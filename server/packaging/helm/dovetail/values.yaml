# Your copy of the image that `docker build` builds: no public registry has it.
# `tag` is the version of the chart's application by default.
image:
  repository: dovetail
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Directives of dovetail.conf, for all servers. They override what the chart derives from the other values.
# A list repeats its directive, "" is an empty argument, and null leaves the directive out.
config:
  # A share of the container's memory limit: see server/packaging/README.md.
  maxmemory: auto
  maxmemory-policy: noeviction
  appendonly: "yes"

# How long to keep a history from which you can restore any second, such as 7d. It is off if empty. Its size follows
# from persistence.size, so a busy server keeps less.
history: ""

# Name of a secret with the key `password`. The chart needs it, unless `config` has `protected-mode`. With
# `protected-mode: no` and no password, everyone who reaches the service can read and change the data. To change the
# password, follow docs/operations/kubernetes.md.
passwordSecret: ""

# Name of a secret with the keys `tls.crt`, `tls.key` and `ca.crt`. The servers then accept only TLS. Clients need a
# certificate too, unless `config` has `tls-auth-clients: no`.
tlsSecret: ""

# Servers that follow the primary and answer reads, at the service NAME-replicas.
replicas: 0

# With 1, a primary that has lost its volume accepts no write until it has taken its data back from a replica.
# The price: writes fail whenever fewer replicas are connected, so keep this below `replicas`.
minReplicasToWrite: 0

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
  # Eight times the memory limit leaves room for rewrites, full resyncs, the backlog and a history.
  size: 4Gi
  # The default class of the cluster if empty.
  storageClass: ""

# More volumes for each server, for example with an ACL file, in the syntax of a pod.
extraVolumes: []
extraVolumeMounts: []

# Stops all servers, and mounts the volume of each in an idle pod, where you can restore or repair its files.
maintenance: false

service:
  type: ClusterIP
  port: 6379

# The group that owns the volumes; the server runs as this user. OpenShift chooses both: set them to null there.
# Keep them once the volumes have data, because some storage classes cannot give files to another group.
user: 65534
group: 65534

nodeSelector: {}
tolerations: []
# By default, members prefer different nodes.
affinity: {}
