# Number of nodes: 3 or 5. To scale down, run `horolog cluster remove` first, then set `removed` to true for that
# one upgrade.
replicas: 3
removed: false

# The name of the StatefulSet and the Service: at most 52 characters, starting with a letter. The default is derived
# from the release name. Changing it starts a new, empty cluster.
fullnameOverride: ""

# Build the image with deploy/Dockerfile.
image:
  repository: horolog
  tag: ""
  pullPolicy: IfNotPresent

# Required. The name of an existing Secret with the keys cluster-secret (at least 32 characters, shared by the
# nodes) and api-token (the bearer token for clients).
existingSecret: ""

# Contents of horolog.toml; see docs/settings.md. Receivers with private addresses, such as those inside
# Kubernetes, must be listed in callbacks.allow.
config: |
  [callbacks]
  allow = []

storage:
  size: 10Gi
  className: ""

resources:
  requests: { cpu: 200m, memory: 512Mi }
  limits: { memory: 2Gi }

# Creates a PodMonitor and the alert rules for the Prometheus Operator.
monitoring: false

nodeSelector: {}
tolerations: []
podAnnotations: {}
