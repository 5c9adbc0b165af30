# See docs/operating/kubernetes.md. Keep your values in a file: the next upgrade forgets `--set`.

# Required, and fixed for the life of the volumes: the output of `openssl rand -hex 16`, in quotes.
clusterId: ""
# Required, with a tag or a digest.
image: ""
# As in a pod: [{name: registry}].
imagePullSecrets: []
# Required: a Secret whose key `password` has the first password of the user `root`.
rootPasswordSecret: ""

# Number of nodes, from `founders` to `maxNodes`. Nodes beyond the seventh are data nodes.
replicas: 3
# Number of nodes that found the cluster. Fixed.
founders: 3
# Number of nodes that have a certificate. A change restarts the pods.
maxNodes: 7

# Each node's volume. Fixed, as in every StatefulSet. Without a class, the default class applies.
storage:
  size: 20Gi
  class: ""
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 2Gi }
jobResources:
  requests: { cpu: 100m, memory: 128Mi }
  limits: { memory: 1Gi }
# Whether each node needs a machine of its own. Turn it off only for a trial.
separateMachines: true
# These four apply to the nodes and the Jobs.
priorityClassName: ""
nodeSelector: {}
tolerations: []
podAnnotations: {}

# The APIs besides HTTP (7400): etcd (2379), Redis (6379, and 6380 for clients of Redis Cluster) and Kafka (9092).
apis: { etcd: true, redis: true, kafka: true }
# Further keys of docs/reference/configuration.md, as in {limits: {store_cache_bytes: 1GiB}}.
settings: {}

clusterDomain: cluster.local
# Further DNS names under which clients reach the nodes, for `allowed_hosts` and the server's certificate.
hosts: []

certManager:
  # Without cert-manager, packaging/issue-certificates creates the same Secrets.
  enabled: true
  # Another issuer for the APIs' server certificate, as in {kind: ClusterIssuer, name: company}. It must fill `ca.crt`.
  # The authorities of the nodes and of the Jobs are always private to the release.
  serverIssuer: {}

networkPolicy:
  # The peers of a NetworkPolicy that may reach the APIs, including Prometheus. An empty list admits all to the login.
  clients: []

serviceAccounts:
  # The `iss` of Kubernetes' tokens, such as https://kubernetes.default.svc.cluster.local. The nodes then read its keys,
  # so that `quorate issuer add` can admit service accounts.
  issuer: ""

upgrade:
  # Whether `helm upgrade` first needs `quorate plan --check`, which fails with any keyspace that tolerates no failure.
  check: true

backup:
  # A schedule such as "17 * * * *" turns the backups on.
  schedule: ""
  # Public keys of age. One is required, because a backup has password hashes.
  recipients: []
  # Either s3://BUCKET/PATH, with a Secret that has the AWS_* variables, or the name of a PersistentVolumeClaim.
  repository: ""
  environmentSecret: ""
  claim: ""
  keepLast: 3
  keepWithin: 14d

# `quorate verify` in the keyspace `helm-test`: in `helm test`, and on the schedule if there is one.
verify:
  seconds: 30
  rate: 100
  schedule: ""
  # A PersistentVolumeClaim for the histories of failed runs. Without it, only the log explains a violation.
  claim: ""

# A PodMonitor and a PrometheusRule for the Prometheus operator, with the labels by which it selects them.
monitoring:
  enabled: false
  labels: {}

# Turns off TLS for clients, `allowed_hosts`, the NetworkPolicy, and the logins of all APIs but Redis. Every pod can then
# read and write all data. Fixed.
insecure: false
# Only for packaging/kubernetes/quorate.yaml, whose pods take their whole configuration from one Secret.
plainManifest: false
