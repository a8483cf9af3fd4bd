apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: shop
  annotations:
    external-dns.alpha.kubernetes.io/hostname: shop.apps.geo.example.com
    external-dns.alpha.kubernetes.io/ttl: "20"
spec:
  type: LoadBalancer
  selector: {app: web}
  ports:
    - {name: http, port: 8080, targetPort: http}
