{{- $name := include "nearcast-director.name" . -}}
{{- $_ := required "set directors: one entry for each director" (first .Values.directors) -}}
{{- $ipv6 := false -}}
{{- range .Values.directors }}{{ if contains ":" .address }}{{ $ipv6 = true }}{{ end }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "nearcast-director.labels" . | nindent 4 }}
spec:
  replicas: {{ len .Values.directors }}
  serviceName: {{ $name }}-mesh
  # A director that cannot start must not block the start of the others. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "nearcast-director.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "nearcast-director.labels" . | nindent 8 }}
    spec:
      {{- include "nearcast-director.pod" . | nindent 6 }}
      containers:
        - name: director
          image: {{ include "nearcast-director.image" . | quote }}
          args:
            - serve
            - --config=/etc/nearcast/nearcast.yaml
            - --state=/var/lib/nearcast
            - --name=$(POD_NAME)
            # A port above 1023 needs no capability. The Services have the port 53.
            - --dns=0.0.0.0:5353{{ if $ipv6 }},[::]:5353{{ end }}
            - --admin=0.0.0.0:8053
            - --agents=0.0.0.0:7947
            - --mesh=[$(POD_IP)]:7946
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: dns-udp, containerPort: 5353, protocol: UDP}
            - {name: dns-tcp, containerPort: 5353, protocol: TCP}
            - {name: admin, containerPort: 8053, protocol: TCP}
            - {name: agents, containerPort: 7947, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: gossip-tcp, containerPort: 7946, protocol: TCP}
          startupProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            # Time for the load balancer and the agents to find a new pod, before an update or a drain stops the next one.
            # minReadySeconds cannot do this: disruption budgets ignore it, and many versions of Kubernetes ignore it with Parallel.
            initialDelaySeconds: 60
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext: {{- include "nearcast-director.restricted" . | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/nearcast, readOnly: true}
            # The volume has the keys of all pods. The container gets only the file with the name of its pod.
            - {name: keys, mountPath: /etc/nearcast-node/node.key, subPathExpr: $(POD_NAME), readOnly: true}
            - {name: state, mountPath: /var/lib/nearcast}
      volumes:
        - name: config
          projected:
            defaultMode: 288 # 0440
            sources:
              - configMap: {name: {{ $name }}}
              - secret: {name: {{ required "set sharedSecret" .Values.sharedSecret | quote }}}
        - name: keys
          secret:
            secretName: {{ required "set keysSecret" .Values.keysSecret | quote }}
            defaultMode: 288 # 0440
            items:
              {{- $seen := dict }}
              {{- range $i, $director := .Values.directors }}
              {{- if hasKey $seen .key }}{{ fail (printf "directors: two have the key %s. Give each director its own key" .key) }}{{ end }}
              {{- $_ := set $seen .key true }}
              - {key: {{ quote .key }}, path: {{ $name }}-{{ $i }}}
              {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.state.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.state.size }}}
