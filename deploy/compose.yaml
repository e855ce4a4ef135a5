# Three nodes on one machine, to try horolog out:
#
#   HOROLOG_CLUSTER_SECRET=$(openssl rand -hex 32) HOROLOG_API_TOKEN=$(openssl rand -hex 32) \
#       docker compose -f deploy/compose.yaml up --build
#
# Then request http://127.0.0.1:7401/v1/cluster with `Authorization: Bearer <token>`. In production, run each
# node on its own machine: here, one machine failure takes down all three.

x-node: &node
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  image: horolog
  restart: unless-stopped
  stop_grace_period: 30s
  environment: &environment
    HOROLOG_CLUSTER_SECRET: ${HOROLOG_CLUSTER_SECRET:?set a secret, the same for all nodes}
    HOROLOG_API_TOKEN: ${HOROLOG_API_TOKEN:?set a token for clients}
    # Set this to deliver to other containers: private addresses are rejected by default.
    HOROLOG_CALLBACKS_ALLOW: ${HOROLOG_CALLBACKS_ALLOW:-}

services:
  node1:
    <<: *node
    command: ["serve", "--id", "1", "--dir", "/data", "--http", "node1:7400", "--peer", "node1:7500", "--cluster", "1=node1:7500,2=node2:7500,3=node3:7500"]
    ports: ["127.0.0.1:7401:7400"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    command: ["serve", "--id", "2", "--dir", "/data", "--http", "node2:7400", "--peer", "node2:7500", "--cluster", "1=node1:7500,2=node2:7500,3=node3:7500"]
    ports: ["127.0.0.1:7402:7400"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    command: ["serve", "--id", "3", "--dir", "/data", "--http", "node3:7400", "--peer", "node3:7500", "--cluster", "1=node1:7500,2=node2:7500,3=node3:7500"]
    ports: ["127.0.0.1:7403:7400"]
    volumes: ["node3:/data"]

volumes:
  node1:
  node2:
  node3:
