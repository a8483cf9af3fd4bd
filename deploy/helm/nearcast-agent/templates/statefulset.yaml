{{- $name := include "nearcast-agent.name" . -}}
{{- $dns := .Values.externalDNS -}}
{{- $_ := required "set keys: one private key for each agent" (first .Values.keys) -}}
# A StatefulSet gives each pod a fixed name. The name chooses the private key.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "nearcast-agent.labels" . | nindent 4 }}
spec:
  replicas: {{ len .Values.keys }}
  # No Service has this name, because nobody connects to an agent. Older clusters require the field.
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "nearcast-agent.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "nearcast-agent.labels" . | nindent 8 }}
    spec:
      {{- include "nearcast-agent.pod" . | nindent 6 }}
      {{- if $dns.enabled }}
      serviceAccountName: {{ $name }}
      {{- end }}
      containers:
        - name: agent
          image: {{ include "nearcast-agent.image" . | quote }}
          args:
            - agent
            - --config=/etc/nearcast/nearcast.yaml
            - --state=/var/lib/nearcast
            - --region={{ required "set region" .Values.region }}
            # Pods have the same names in all clusters, so the name has the region in it.
            - --name={{ .Values.region }}-$(POD_INDEX)
            - --mesh=none
            - --healthz=:8080
            {{- if $dns.enabled }}
            - --external-dns=127.0.0.1:8888
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          ports:
            - {name: healthz, containerPort: 8080, protocol: TCP}
          startupProbe:
            httpGet: {path: /healthz, port: healthz}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: healthz}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /healthz, port: healthz}
            # Time for a new agent to report, before an update or a drain stops the next one.
            # minReadySeconds cannot do this: disruption budgets ignore it, and many versions of Kubernetes ignore it with Parallel.
            initialDelaySeconds: 15
            timeoutSeconds: 5
          securityContext: {{- include "nearcast-agent.restricted" . | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/nearcast, readOnly: true}
            # The volume has the keys of all pods. The container gets only the file with the name of its pod.
            - {name: keys, mountPath: /etc/nearcast-node/node.key, subPathExpr: $(POD_NAME), readOnly: true}
            - {name: state, mountPath: /var/lib/nearcast}
        {{- if $dns.enabled }}
        - name: external-dns
          image: {{ quote $dns.image }}
          args:
            - --provider=webhook
            - --webhook-provider-url=http://127.0.0.1:8888
            # A region can change only its own addresses, so external-dns needs no TXT records about owners.
            - --registry=noop
            - --policy=sync
            - --events
            {{- range $dns.sources }}
            - --source={{ . }}
            {{- end }}
            {{- range $dns.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 7979, protocol: TCP}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            initialDelaySeconds: 10
            timeoutSeconds: 5
          securityContext: {{- include "nearcast-agent.restricted" . | nindent 12 }}
          resources: {{- toYaml $dns.resources | nindent 12 }}
          volumeMounts:
            # Only this container gets the token for the Kubernetes API.
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: keys
          secret:
            secretName: {{ required "set keysSecret" .Values.keysSecret | quote }}
            defaultMode: 288 # 0440
            items:
              {{- range $i, $key := .Values.keys }}
              - {key: {{ quote $key }}, path: {{ $name }}-{{ $i }}}
              {{- end }}
        # A new agent gets the announced names of its region from the directors.
        - name: state
          emptyDir: {}
        {{- if $dns.enabled }}
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        {{- end }}
