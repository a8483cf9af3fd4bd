apiVersion: v1
kind: Namespace
metadata:
  name: shop
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: shop
spec:
  replicas: 2
  # An update must not stop the old pods before the agents know the new ones. The DNS of the cluster can be 30 s late.
  minReadySeconds: 40
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
        # A small web server for trials. Use your own here.
        - name: web
          image: registry.example.com/nearcast:v0.1.0
          args: [demo, backend, "--listen=:8080", --region=shop]
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /, port: http}
