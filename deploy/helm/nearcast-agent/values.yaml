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

# Required. The region of this cluster, as in nearcast.yaml.
region: ""

# Required. The names of the private keys in keysSecret. The chart starts one agent for each key. Use two.
keys: []

# Runs external-dns beside each agent. It finds names in the cluster, and the agent announces them.
externalDNS:
  # true also gives external-dns the right to read the objects that "sources" lists, in all namespaces.
  enabled: false
  # The version decides the prefix of the annotations:
  #   before v0.22.0: external-dns.alpha.kubernetes.io/
  #   from v0.22.0:   external-dns.kubernetes.io/
  image: registry.k8s.io/external-dns/external-dns:v0.20.0
  # Where external-dns looks for names: service, ingress, gateway-httproute.
  sources: [service, ingress]
  # More flags, such as --namespace=shop or --ingress-class=public.
  extraArgs: []
  # The resources of the external-dns container.
  resources:
    requests: {cpu: 10m, memory: 64Mi}

# The resources of the agent container.
resources:
  requests: {cpu: 50m, memory: 64Mi}

# Labels of the Kubernetes nodes on which the pods may run.
nodeSelector: {}

# Tolerations of the pods.
tolerations: []
