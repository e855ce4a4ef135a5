{{- $name := include "horolog.name" . }}
# Any ready node can serve any request.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "horolog.labels" . | nindent 4 }}
spec:
  selector: {{- include "horolog.selector" . | nindent 4 }}
  ports:
    - { name: http, port: 7400, targetPort: http }
---
# Headless service for peer discovery, which must work before any node is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "horolog.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "horolog.selector" . | nindent 4 }}
  ports:
    - { name: peer, port: 7500, targetPort: peer }
{{- if .Values.monitoring }}
{{- $cluster := printf "%s/%s" .Release.Namespace $name }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{- include "horolog.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "horolog.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      scheme: {{ include "horolog.scheme" . }}
      {{- with .Values.monitoringTlsConfig }}
      tlsConfig: {{- toYaml . | nindent 8 }}
      {{- end }}
      authorization:
        credentials: { name: {{ .Values.existingSecret | quote }}, key: {{ .Values.metricsTokenKey | default "api-token" }} }
      relabelings:
        # The alert rules expect this job name.
        - { targetLabel: job, replacement: horolog }
        - { targetLabel: raft_cluster, replacement: {{ quote $cluster }} }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- include "horolog.labels" . | nindent 4 }}
spec:
  {{- /* Every release installs the rules, so restrict each selector to this release's nodes. */}}
  {{- $alerts := .Files.Get "alerts.yaml" | fromYaml }}
  {{- $selector := `\b(up|(?:horolog|process)_\w+)\b(?:\{([^}]*)\})?` }}
  {{- range $alerts.groups }}
  {{- range .rules }}
  {{- $_ := set . "expr" (regexReplaceAll $selector .expr (printf "${1}{raft_cluster=%q,${2}}" $cluster) | replace ",}" "}") }}
  {{- end }}
  {{- end }}
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
