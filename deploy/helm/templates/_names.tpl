{{- /*
The name of the StatefulSet, and the prefix of all other names. A Service's name has no dots, and a pod's revision
label adds up to 11 characters to this name, within a limit of 63. Other names are shortened and get a hash. A release
that has pods under such a name, thanks to a short revision, keeps it: a new name would start an empty cluster.
*/ -}}
{{- define "horolog.name" -}}
{{- $name := ternary .Release.Name (printf "%s-horolog" .Release.Name) (contains "horolog" .Release.Name) -}}
{{- if .Values.fullnameOverride -}}
{{- $name = .Values.fullnameOverride -}}
{{- else if or (gt (len $name) 52) (contains "." $name) -}}
{{- if not (lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "replicas" 0) -}}
{{- $name = printf "%s-%s" ($name | replace "." "-" | trunc 43) ($name | sha256sum | trunc 8) -}}
{{- end -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "horolog.scheme" -}}
{{- if .Values.https }}https{{ else }}http{{ end }}
{{- end }}

{{- define "horolog.selector" -}}
app.kubernetes.io/name: horolog
app.kubernetes.io/instance: {{ .Release.Name | quote }}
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
