# Number of nodes: 3 or 5. To scale down, run `horolog cluster remove` first, then set `removed` to true for that
# one upgrade.
replicas: 3
removed: false

# Node ids by pod number, such as { "2": 102 }. By default a node's id is its pod's number. A pod that lost its volume
# needs a new id, and keeps it from then on: see deploy/README.md.
nodeIds: {}

# The name of the StatefulSet and the Service: at most 52 characters, starting with a letter. The default is derived
# from the release name. Changing it starts a new, empty cluster.
fullnameOverride: ""

# Build the image with deploy/Dockerfile.
image:
  repository: horolog
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Required. The name of an existing Secret with the keys cluster-secret (at least 32 characters, shared by the
# nodes) and api-token (the bearer token for clients). Nodes reload both when the Secret changes: see deploy/README.md.
existingSecret: ""

# Contents of horolog.toml; see docs/reference/settings.md. Receivers with private addresses, such as those inside
# Kubernetes, must be listed in callbacks.allow.
config: |
  [callbacks]
  allow = []

# Set this if `config` enables api.tls, so that probes and scrapes use HTTPS.
https: false

# Additions to the node's container and pod, in Kubernetes syntax: for S3 credentials, TLS files or the master key.
# In extraEnv, $(POD_INDEX) is the pod's number. deploy/README.md has examples.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
initContainers: []

# An existing ServiceAccount for the pods. Its Kubernetes API token is not mounted.
serviceAccountName: ""

storage:
  size: 10Gi
  className: ""

resources:
  requests: { cpu: 200m, memory: 512Mi }
  limits: { memory: 2Gi }

# Creates a PodMonitor and the alert rules for the Prometheus Operator.
monitoring: false
# A key of existingSecret with a token only for scrapes. By default they use api-token.
metricsTokenKey: ""
# The PodMonitor's tlsConfig, for use with `https`.
monitoringTlsConfig: {}

# Pods are spread over hosts and zones where possible. Use a podAntiAffinity to require it.
affinity: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
podAnnotations: {}
