{{- define "horolog.name" -}}
{{- if contains "horolog" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-horolog{{ end }}
{{- end }}

{{- define "horolog.selector" -}}
app.kubernetes.io/name: horolog
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "horolog.labels" -}}
{{ include "horolog.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- /* The peer list, as DNS names that survive pod IP changes: 1=horolog-1.horolog-nodes.default.svc:7500,… */ -}}
{{- define "horolog.nodes" -}}
{{- $name := include "horolog.name" . -}}
{{- $nodes := list -}}
{{- range $n := untilStep 1 (int (add1 .Values.replicas)) 1 -}}
{{- $nodes = append $nodes (printf "%d=%s-%d.%s-nodes.%s.svc:7500" $n $name $n $name $.Release.Namespace) -}}
{{- end -}}
{{- join "," $nodes -}}
{{- end }}
