{{/* The name of the objects. It is short enough for the suffixes of pods and Services. */}}
{{- define "nearcast-director.name" -}}
{{- contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "nearcast-director.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "nearcast-director.labels" -}}
{{ include "nearcast-director.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "nearcast-director.image" -}}
{{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* The settings of a pod that do not depend on its containers. */}}
{{- define "nearcast-director.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
topologySpreadConstraints:
{{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "nearcast-director.selector" $ | nindent 8 }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
{{- range . }}
  - name: {{ quote . }}
{{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "nearcast-director.restricted" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{/* Stops with an error if the pods cannot work with nearcast.yaml. "nearcast check" finds all other errors. */}}
{{- define "nearcast-director.checkConfig" -}}
{{- if required "set config: --set-file config=nearcast.yaml" .Values.config }}
{{- $config := fromYaml .Values.config }}
{{- with $config.Error }}{{ fail (print "config: " .) }}{{ end }}
{{- $mesh := $config.mesh | default dict }}
{{- if ne (toString $mesh.identity) "/etc/nearcast-node/node.key" }}
{{- fail "config: set mesh.identity to /etc/nearcast-node/node.key" }}
{{- end }}
{{- $headless := print (include "nearcast-director.name" .) "-mesh" }}
{{- if not (regexMatch (printf `(^| )%s(\.\S+)?:7946( |$)` $headless) (join " " $mesh.join)) }}
{{- fail (printf "config: add %s:7946 to mesh.join. Otherwise the directors do not find each other" $headless) }}
{{- end }}
{{- if and (eq .Values.service.externalTrafficPolicy "Cluster") (not ($config.dns | default dict).proxy_from) }}
{{- fail "service.externalTrafficPolicy: Cluster hides the address of the client. Use Local, or set dns.proxy_from in config" }}
{{- end }}
{{- end }}
{{- end }}
