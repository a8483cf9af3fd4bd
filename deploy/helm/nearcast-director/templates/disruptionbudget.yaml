apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "nearcast-director.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "nearcast-director.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "nearcast-director.selector" . | nindent 6 }}
