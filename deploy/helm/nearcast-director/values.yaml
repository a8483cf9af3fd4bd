# docs/KUBERNETES.md explains how to use this chart.

image:
  # Required. Build the image from the Dockerfile, and push it to your registry.
  repository: ""
  # Default: the appVersion of the chart.
  tag: ""
  # Names of Secrets with the login for your registry.
  pullSecrets: []

# Required. The text of nearcast.yaml, the same for all nodes. Use: --set-file config=nearcast.yaml
# mesh.identity must be /etc/nearcast-node/node.key. Each pod finds its own private key there.
config: ""

# Other files that nearcast.yaml names, such as zone files. The key is the name of the file, and the value is its text.
files: {}

# Required. The name of an existing Secret with the private keys of the pods. Each container sees only its own key.
keysSecret: ""

# Required. The name of an existing Secret with the files that all directors share: the gossip key, and perhaps tokens or
# TSIG keys. Its files appear beside nearcast.yaml.
sharedSecret: ""

# Required. One entry for each director. Each gets a pod and a load balancer. Add and remove entries only at the end of the list.
#   - host: ns1.geo.example.com   # its name in the NS records
#     address: 192.0.2.1          # a fixed address that you have reserved for its load balancer
#     key: ns1.key                # its private key in keysSecret
#     annotations: {}             # optional, for its Services. Some clouds need the address in an annotation
directors: []

service:
  # Annotations for the Services of all directors.
  annotations: {}
  # Local keeps the address of the client. Use Cluster only with the PROXY protocol (dns.proxy_from).
  externalTrafficPolicy: Local
  # true makes two Services with the same address, one for UDP and one for TCP. Some load balancers need this.
  splitProtocols: false

# The volume of each director. It has the orders (such as drain), the last known health, and the announced names.
state:
  # The size of the volume.
  size: 1Gi
  # Default: the default class of the cluster.
  storageClass: ""

# The resources of the director container.
resources:
  requests: {cpu: 250m, memory: 256Mi}

# Labels of the Kubernetes nodes on which the pods may run.
nodeSelector: {}

# Tolerations of the pods.
tolerations: []
