image:
  repository: registry.example.com/nearcast
keysSecret: nearcast-director-keys
sharedSecret: nearcast-shared
directors:
  - {host: ns1.geo.example.com, address: 192.0.2.1, key: ns1.key}
  - {host: ns2.geo.example.com, address: 192.0.2.2, key: ns2.key}
