{{- include "nearcast-director.checkConfig" . -}}
# The pods have no checksum of these files, because nearcast reloads them without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "nearcast-director.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "nearcast-director.labels" . | nindent 4 }}
data: {{- merge (dict "nearcast.yaml" .Values.config) .Values.files | toYaml | nindent 2 }}
