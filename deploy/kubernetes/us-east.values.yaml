image:
  repository: registry.example.com/nearcast
region: us-east
keysSecret: nearcast-agent-keys
keys: [us-east-0.key, us-east-1.key]
externalDNS:
  enabled: true
