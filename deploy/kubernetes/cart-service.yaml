apiVersion: v1
kind: Service
metadata:
  name: cart
  namespace: shop
  annotations:
    external-dns.alpha.kubernetes.io/hostname: cart.apps.geo.example.com
    external-dns.alpha.kubernetes.io/webhook-steer: failover
spec:
  type: LoadBalancer
  selector: {app: web}
  ports:
    - {name: http, port: 8080, targetPort: http}
