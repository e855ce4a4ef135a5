{{- $name := include "horolog.name" . }}
{{- $scheme := include "horolog.scheme" . | upper }}
{{- $old := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $old (lt (int .Values.replicas) (int $old.spec.replicas)) (not .Values.removed) }}
{{- fail (printf "scaling down to %d nodes from %d may lose the quorum. First run `horolog cluster remove ID` for each departing node, highest pod number first, then set removed=true" (int .Values.replicas) (int $old.spec.replicas)) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "horolog.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  ordinals: { start: 1 }
  # Readiness needs a quorum, so after a full outage the pods must start without waiting for each other.
  podManagementPolicy: Parallel
  # With parallel pods, a rolling update stops a healthy node even while one with a lower number is down, which can
  # cost the quorum. NOTES.txt shows how to replace the pods safely.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: {{- include "horolog.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "horolog.labels" . | nindent 8 }}
      annotations:
        checksum/config: {{ .Values.config | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      # Time to transfer leadership and finish deliveries in flight.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      {{- with .Values.initContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: horolog
          {{- $tag := .Values.image.tag | default .Chart.AppVersion }}
          image: "{{ .Values.image.repository }}:{{ kindIs "string" $tag | ternary $tag (int64 $tag) }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- /* A variable cannot map a pod's number to another id, so with nodeIds each pod has its own file. */}}
          args: [serve, --config, /etc/horolog/{{ if .Values.nodeIds }}pod-$(POD_INDEX){{ else }}horolog{{ end }}.toml]
          env:
            - name: POD_INDEX
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            {{- if not .Values.nodeIds }}
            - name: HOROLOG_NODE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            {{- end }}
            - { name: HOROLOG_NODE_DIR, value: /data/node }
            - { name: HOROLOG_HTTP, value: "0.0.0.0:7400" }
            - { name: HOROLOG_PEER, value: "0.0.0.0:7500" }
            - { name: HOROLOG_CLUSTER_NODES, value: {{ include "horolog.nodes" . | quote }} }
            - { name: HOROLOG_CLUSTER_SECRET_FILE, value: /etc/horolog-secret/cluster-secret }
            - { name: HOROLOG_API_TOKEN_FILE, value: /etc/horolog-secret/api-token }
            {{- with .Values.metricsTokenKey }}
            - { name: HOROLOG_API_METRICS_TOKEN_FILE, value: /etc/horolog-secret/{{ . }} }
            {{- end }}
            # For CLI commands run inside the pod.
            - name: HOROLOG_TOKEN
              valueFrom: { secretKeyRef: { name: {{ .Values.existingSecret | quote }}, key: api-token } }
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - { name: http, containerPort: 7400 }
            - { name: peer, containerPort: 7500 }
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            periodSeconds: 10
            failureThreshold: 6
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/horolog }
            - { name: secret, mountPath: /etc/horolog-secret }
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        - name: secret
          secret:
            secretName: {{ required "existingSecret: name a secret with the keys cluster-secret and api-token" .Values.existingSecret | quote }}
            defaultMode: 0440
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
      topologySpreadConstraints:
        {{- range $key := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - maxSkew: 1
          topologyKey: {{ $key }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "horolog.selector" $ | nindent 14 }}
        {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.storage.size }} } }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "horolog.labels" . | nindent 4 }}
data:
  horolog.toml: |
    {{- .Values.config | nindent 4 }}
  {{- if .Values.nodeIds }}
  {{- range $pod := untilStep 1 (int (add1 .Values.replicas)) 1 }}
  pod-{{ $pod }}.toml: |
    {{- include "horolog.podConfig" (list $ $pod) | nindent 4 }}
  {{- end }}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "horolog.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "horolog.selector" . | nindent 6 }}
