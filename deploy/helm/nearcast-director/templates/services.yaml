{{- $name := include "nearcast-director.name" . -}}
# The addresses of all pods, for mesh.join and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-mesh
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "nearcast-director.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "nearcast-director.selector" . | nindent 4 }}
  ports:
    - {name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP}
    - {name: gossip-tcp, port: 7946, targetPort: gossip-tcp, protocol: TCP}
    - {name: admin, port: 8053, targetPort: admin, protocol: TCP}
{{- range $i, $director := .Values.directors }}
{{- range $suffix := $.Values.service.splitProtocols | ternary (list "-udp" "-tcp") (list "") }}
---
# Each director has its own address, because an agent connects to each director.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $i }}{{ $suffix }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "nearcast-director.labels" $ | nindent 4 }}
  {{- with merge (dict) ($director.annotations | default dict) $.Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: LoadBalancer
  loadBalancerIP: {{ quote $director.address }}
  ipFamilies: [{{ contains ":" $director.address | ternary "IPv6" "IPv4" }}]
  externalTrafficPolicy: {{ $.Values.service.externalTrafficPolicy }}
  # No other pod can take this traffic. Readiness only decides when the next director may stop.
  publishNotReadyAddresses: true
  selector:
    {{- include "nearcast-director.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $i }}
  ports:
    {{- if ne $suffix "-tcp" }}
    - {name: dns-udp, port: 53, targetPort: dns-udp, protocol: UDP}
    {{- end }}
    {{- if ne $suffix "-udp" }}
    - {name: dns-tcp, port: 53, targetPort: dns-tcp, protocol: TCP}
    - {name: agents, port: 7947, targetPort: agents, protocol: TCP}
    {{- end }}
{{- end }}
{{- end }}
