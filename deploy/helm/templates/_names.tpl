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

{{- /* The node id of a pod. Takes the root context and the pod's number. */ -}}
{{- define "horolog.nodeId" -}}
{{- $pod := toString (last .) -}}
{{- $id := dig $pod $pod ((first .).Values.nodeIds | default dict) | int64 -}}
{{- if lt $id 1 }}{{ fail (printf "nodeIds: the id of pod %s must be a number, 1 or more" $pod) }}{{ end -}}
{{- $id -}}
{{- end }}

{{- /* `config` with a pod's node id added. Takes the root context and the pod's number. */ -}}
{{- define "horolog.podConfig" -}}
{{- $config := (first .).Values.config -}}
{{- $id := include "horolog.nodeId" . -}}
{{- /* TOML does not allow a table to have both a header and dotted keys outside it. */ -}}
{{- $header := `(?m)^[ \t]*\[[ \t]*node[ \t]*\].*$` -}}
{{- if regexMatch $header $config -}}
{{- regexReplaceAll $header $config (printf "${0}\nid = %s" $id) -}}
{{- else -}}
{{- printf "node.id = %s\n%s" $id $config -}}
{{- end -}}
{{- end }}

{{- /* The peer list, as DNS names that survive pod IP changes: 1=horolog-1.horolog-nodes.default.svc:7500,… */ -}}
{{- define "horolog.nodes" -}}
{{- $name := include "horolog.name" . -}}
{{- $nodes := list -}}
{{- $ids := list -}}
{{- range $pod := untilStep 1 (int (add1 .Values.replicas)) 1 -}}
{{- $id := include "horolog.nodeId" (list $ $pod) -}}
{{- if has $id $ids }}{{ fail (printf "nodeIds: two pods have the id %s" $id) }}{{ end -}}
{{- $ids = append $ids $id -}}
{{- $nodes = append $nodes (printf "%s=%s-%d.%s-nodes.%s.svc:7500" $id $name $pod $name $.Release.Namespace) -}}
{{- end -}}
{{- join "," $nodes -}}
{{- end }}
