# See docs/operate/kubernetes.md. The script `prepare` writes the first two values into keys.yaml.
clusterId: ""
keysSecret: ""

# Raise it to add nodes. Before you lower it, run `accordd node remove`.
nodes: 3
# The lowest node id. The id of a removed node cannot be used again, so remove the lowest and raise this.
firstNode: 1

image:
  repository: localhost/accordd
  # The default is the chart's appVersion.
  tag: ""
imagePullSecrets: []

storage:
  size: 50Gi
  # The default is the default storage class.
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
