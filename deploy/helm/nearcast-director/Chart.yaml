apiVersion: v2
name: nearcast-director
description: Directors of nearcast. They answer DNS queries, and send each client to the nearest healthy region.
type: application
version: 0.1.0
appVersion: v0.1.0
kubeVersion: ">=1.28.0-0"
home: https://github.com/nearcast/nearcast
