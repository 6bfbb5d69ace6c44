# See docs/operate/kubernetes.md. The script `prepare` writes the first two values into keys.yaml.
clusterId: ""
keysSecret: ""

# Raise it to add nodes. Before you lower it, run `accordd node remove`.
nodes: 3
# The lowest node id. The id of a removed node cannot be used again, so remove the lowest and raise this.
firstNode: 1
# Makes Kubernetes refuse to scale away the pod of a member. Turn it off only if you may not create a
# ValidatingAdmissionPolicy: `helm rollback` and `kubectl scale` then delete members.
admissionPolicies: true

# The zones of a new cluster, which become its racks; they cannot change later. Node 1 is in the first, node 2 in the
# second, and so on in turn. Each needs a storage class whose allowedTopologies name only that zone.
#   - { name: eu-west-1a, className: ssd-1a }
zones: []

image:
  repository: localhost/accordd
  # The default is the chart's appVersion.
  tag: ""
imagePullSecrets: []

storage:
  # To raise it, follow "Growing the volumes" in the manual.
  size: 50Gi
  # The default is the default storage class. `zones` override it.
  className: ""

# A node takes its number of workers and its memory_max from the limits.
resources:
  limits: { cpu: "2", memory: 4Gi }
# Turn it off only for a trial: the loss of a machine with two nodes stops the cluster.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
podAnnotations: {}

# DNS caches and drivers must learn a pod's new address before the next pod is replaced.
minReadySeconds: 45
clusterDomain: cluster.local
# The pods listen on IPv4 and IPv6. Turn it off if the machines' kernels lack IPv6.
ipv6: true

# Further keys of accordd.toml by section, such as { statistics: { slow_threshold: 1s } }.
config: {}
# If true, a change of the keys in reloadable.yaml replaces no pod. The nodes apply it once Kubernetes has updated their file.
reload: false

# Runs `accordd backup continuous`.
backup:
  enabled: false
  # s3://BUCKET/PREFIX, or a directory below /backup.
  location: ""
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.
  credentialsSecret: ""
  # A PersistentVolumeClaim to mount at /backup.
  claim: ""
  period: 10s
  fullPeriod: 24h
  # How far back the backup can restore, such as 7d. A CronJob prunes the rest. By default nothing is deleted.
  keep: ""
  pruneSchedule: "17 3 * * *"
  extraArgs: []
  resources:
    requests: { cpu: 100m, memory: 256Mi }

# A load balancer for each node, because drivers outside Kubernetes connect to every node.
external:
  enabled: false
  # The networks of the clients and of the pods. Many providers give a load balancer a public address.
  sourceRanges: [10.0.0.0/8]
  # HOST:PORT of each load balancer, by node id.
  addresses: {}
