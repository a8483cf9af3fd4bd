mesh:
  identity: /etc/nearcast-node/node.key
  key_file: mesh.key
  join: [nearcast-director-mesh:7946]          # directors find each other here
  connect: [192.0.2.1:7947, 192.0.2.2:7947]    # agents connect to each director
  directors: [PUBLIC-ns1, PUBLIC-ns2]
regions:
  - name: eu-west
    location: [53.35, -6.26]
    agent_keys: [PUBLIC-eu-west-0, PUBLIC-eu-west-1]
    capacity: 100        # 2 pods
    max_capacity: 1000   # 20 pods
    backends: &backends
      dns: web-pods.shop.svc.cluster.local.   # with the final dot
      port: 8080
      capacity: 50       # requests per second for each pod
      check: {type: http}
    load: &load
      url: "http://prometheus.monitoring.svc.cluster.local:9090/federate?match[]=shop:requests:rate1m"
      metric: shop:requests:rate1m
  - name: us-east
    location: [38.95, -77.45]
    agent_keys: [PUBLIC-us-east-0, PUBLIC-us-east-1]
    capacity: 100
    max_capacity: 1000
    backends: *backends
    load: *load
zones:
  - name: geo.example.com
    file: geo.example.com.zone
    announced:
      - under: apps
        addresses: [198.51.100.0/24, 203.0.113.0/24]
        allow_steer: [weighted, failover]
        check: {type: tcp, port: 8080}
