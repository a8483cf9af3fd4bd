image:
  repository: registry.example.com/nearcast
region: eu-west
keysSecret: nearcast-agent-keys
keys: [eu-west-0.key, eu-west-1.key]
externalDNS:
  enabled: true
