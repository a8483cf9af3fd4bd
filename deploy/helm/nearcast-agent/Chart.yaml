apiVersion: v2
name: nearcast-agent
description: Agents of nearcast for one region. They report health and load, and the names that external-dns finds.
type: application
version: 0.1.0
appVersion: v0.1.0
kubeVersion: ">=1.28.0-0"
home: https://github.com/nearcast/nearcast
