# See docs/operating/kubernetes.md. Keep your values in a file: the next upgrade forgets `--set`.

# Required, and fixed for the life of the volumes: the output of `openssl rand -hex 16`, in quotes.
clusterId: ""
# Required, with a tag or a digest.
image: ""
# As in a pod: [{name: registry}].
imagePullSecrets: []
imagePullPolicy: ""
# Required: a Secret whose key `password` has the first password of the user `root`.
rootPasswordSecret: ""

# Each object's name begins with `fullnameOverride`, or else with the release's name and `nameOverride`. Fixed. Set one
# of them in a dependency, so that the names differ from those of the parent chart.
nameOverride: ""
fullnameOverride: ""
# For all objects and pods. The volumes' claims have their own under `storage`.
commonLabels: {}
commonAnnotations: {}
# Further objects of the release, such as an ExternalSecret. An item that is text is rendered as a template.
extraObjects: []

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
  labels: {}
  annotations: {}
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 2Gi }
jobResources:
  requests: { cpu: 100m, memory: 128Mi }
  limits: { memory: 1Gi }
# Whether each node needs a machine of its own. Turn it off only for a trial.
separateMachines: true

# These values apply to the nodes and the Jobs, and have the form that they have in a pod.
priorityClassName: ""
nodeSelector: {}
tolerations: []
podAnnotations: {}
podLabels: {}
runtimeClassName: ""
schedulerName: ""
dnsConfig: {}
hostAliases: []
# The Jobs get only `nodeAffinity`. `separateMachines` adds its own term.
affinity: {}
# Each key replaces the chart's key, and null removes it. The chart's keys meet the security standard `restricted`, with
# the user and group 7400. The pods read their Secrets through `fsGroup`.
podSecurityContext: {}
securityContext: {}
# With true, OpenShift assigns the user and the group. `auto` detects OpenShift, but keeps the user of running pods if
# Helm can read them. Argo CD cannot, so set false there for pods that run as the user 7400.
openshift: auto

# These values apply only to the nodes.
extraEnv: []
extraEnvFrom: []
# `settings` may name the files of a `secret` or `configMap` volume. The hook that checks them mounts no other kind.
extraVolumes: []
extraVolumeMounts: []
extraInitContainers: []
extraContainers: []
# Replaces the spread over zones. A constraint without `labelSelector` selects the nodes.
topologySpreadConstraints: []
# The timing of the probes, as in {failureThreshold: 60}. The startup probe exists only if it has a key.
startupProbe: {}
livenessProbe: {}
readinessProbe: {}
terminationGracePeriodSeconds: 30
statefulSetAnnotations: {}
# The budget and the updates stop one pod at a time, and the claims are always kept. Other settings could lose data or
# the majority, so they have no value.
podDisruptionBudget: { enabled: true }

# These values apply only to the Jobs, including the hooks. A hook cannot start without the sources that they name.
jobs:
  podLabels: {}
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The account of the nodes and the backups: either the name of an existing account, or annotations for the chart's own.
serviceAccount:
  name: ""
  annotations: {}

# The APIs besides HTTP (7400): etcd (2379), Redis (6379, and 6380 for clients of Redis Cluster) and Kafka (9092).
apis: { etcd: true, redis: true, kafka: true }
# Further keys of docs/reference/configuration.md, as in {limits: {store_cache_bytes: 1GiB}}.
settings: {}

# Whether the nodes listen on IPv6 as well as IPv4. Pods without an IPv4 address need it.
ipv6: false
clusterDomain: cluster.local
# Further DNS names under which clients reach the nodes, for `allowed_hosts` and the server's certificate.
hosts: []

# The Service `…-client`. It also takes clusterIP, loadBalancerClass, loadBalancerSourceRanges, externalTrafficPolicy,
# trafficDistribution, ipFamilyPolicy and ipFamilies.
service:
  type: ""
  labels: {}
  annotations: {}
  # Fixed ports on the machines for http, etcd and redis, as in {http: 30400}.
  nodePorts: {}
# The Service that gives each pod its name.
headlessService:
  labels: {}
  annotations: {}

# An Ingress for the HTTP API. Its controller must use HTTPS for the nodes. The chart tells ingress-nginx so, and lets
# OpenShift pass TLS through. Other controllers need their own annotations, here or on the Service.
ingress:
  enabled: false
  className: ""
  labels: {}
  annotations: {}
  # DNS names, which also count as `hosts`.
  hosts: []
  # As in an Ingress: [{hosts: [db.example.com], secretName: db-public}].
  tls: []

certManager:
  # Without cert-manager, packaging/issue-certificates creates the same Secrets.
  enabled: true
  # Another issuer for the APIs' server certificate, as in {kind: ClusterIssuer, name: company}. It must fill `ca.crt`.
  # The authorities of the nodes and of the Jobs are always private to the release.
  serverIssuer: {}

networkPolicy:
  enabled: true
  # The peers of a NetworkPolicy that may reach the APIs, including Prometheus. An empty list admits all to the login.
  clients: []
  # Further rules. Istio's ambient mode needs [{ports: [{port: 15008}]}], and Linkerd needs the port 4143.
  # These ports lead to all other ports, so repeat `clients` as the rule's `from`. A sidecar connects from loopback, but
  # gains nothing by that: all APIs demand TLS and a login.
  extraIngress: []

serviceAccounts:
  # The `iss` of Kubernetes' tokens, such as https://kubernetes.default.svc.cluster.local. The nodes then read its keys,
  # so that an issuer in `access` can admit service accounts.
  issuer: ""

# Logins with an issuer's tokens; see docs/operating/identity.md. Each change applies these values with the password in
# `rootPasswordSecret`, and takes back the entries that were removed. The keyspace `helm-access` records the entries.
# The commands for all entries may have 128 KiB, which is enough for several hundred roles and bindings.
access:
  # By name, as in {corp: {url: "https://login.example.com", audiences: [quorate-prod]}}. An issuer also takes clientId,
  # scopes and allowPlaintext, and either `ca` (PEM) and discoveryUrl, or `keys` (the text of a JSON Web Key Set).
  issuers: {}
  # The grants of each role, as in {shop: [{actions: [read, write], keyspace: default, prefix: shop/}]}. A grant also
  # takes allKeyspaces, key, stream, group, transaction and channel, and prefixes such as streamPrefix.
  roles: {}
  # As in [{role: shop, issuer: corp, claims: {groups: shop}}]. A binding also takes requestsPerS, bytesPerS and
  # connections.
  bindings: []

# A standby side is a second release with the same `clusterId`, `founders`, `apis` and authorities. The pods of each
# side must resolve and reach the other side's NAME-NUMBER.NAME.NAMESPACE.svc.
standby:
  # Only on the standby side: the primary side's pods, as in "db-{node}.db.east.svc".
  primaryHost: ""
  # Only on the standby side: the number of its first node, such as 10. `replicas` and `maxNodes` count from it. Fixed.
  firstNode: 0
  # On both sides: the peers of a NetworkPolicy that select the other side's nodes and Jobs.
  otherSide: []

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

# A PodMonitor and a PrometheusRule for the Prometheus operator, with the labels by which it selects them. The
# PodMonitor also takes interval, scrapeTimeout, relabelings and metricRelabelings.
monitoring:
  enabled: false
  labels: {}

# Turns off TLS for clients, the NetworkPolicy, and all logins. Every pod can then read and write all data. Fixed.
insecure: false
# Only for packaging/kubernetes/quorate.yaml, whose pods take their whole configuration from one Secret.
plainManifest: false
