apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "nearcast-agent.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "nearcast-agent.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "nearcast-agent.selector" . | nindent 6 }}
