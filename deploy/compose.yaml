# A cluster on one machine, with TLS, a majority quorum and data directories.
#
#   docker compose up --build --wait              three nodes; the first start creates the secrets
#   docker compose exec n1 process-hub hubs       any command
#   docker compose --profile five up --wait       two more nodes
#   docker compose stop n4 n5                     three again
#
# Compose replaces changed containers all at once. To keep the children's states, replace them one by one:
# `docker compose up --wait --no-deps n1`, and so on.

name: process-hub

x-hardened: &hardened
  image: process-hub:0.1.0
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *hardened
  # `setup` builds the image.
  pull_policy: never
  depends_on:
    setup: { condition: service_completed_successfully }
  # The flags of all nodes. Compose appends each node's `command`.
  entrypoint:
    - tini
    - --
    - process-hub
    - node
    - --listen=0.0.0.0:7401
    - --join=n1:7401,n2:7401,n3:7401
    - --cookie-file=/etc/process-hub/cookie
    - --admin=0.0.0.0:7501
    - --admin-token-file=/etc/process-hub/token
    - --data-dir=/var/lib/process-hub/data
    - --partition=majority:3
    - --leave-timeout=60
  environment:
    PROCESS_HUB_TOKEN_FILE: /etc/process-hub/token
    # For a program of your own, whose `NodeBuilder::run` reads them. `process-hub` takes flags instead.
    PROCESS_HUB_LEAVE_DELAY: 2s
    PROCESS_HUB_LEAVE_TIMEOUT: 60s
  # Longer than the leave's delay and timeout together.
  stop_grace_period: 70s
  restart: unless-stopped

services:
  # Creates the missing secrets, and renews the certificates at each `up`. No node gets the authority's key.
  setup:
    <<: *hardened
    build: { context: .., dockerfile: deploy/Dockerfile }
    pull_policy: build
    network_mode: none
    healthcheck: { disable: true }
    entrypoint: [sh, -euc]
    command:
      - |
        umask 077
        cd /etc/process-hub
        for secret in cookie token; do
          [ -s "$$secret" ] || head -c 48 /dev/urandom | base64 > "$$secret"
        done
        for node in n1 n2 n3 n4 n5; do
          process-hub certificate --name "$$node" --authority /var/lib/process-hub --new-authority
        done
    volumes: ["secrets:/etc/process-hub", "authority:/var/lib/process-hub"]

  n1:
    <<: *node
    command: [--name=n1, --advertise=n1:7401, --tls=/etc/process-hub/n1]
    volumes: ["secrets:/etc/process-hub:ro", "n1:/var/lib/process-hub"]
    ports: ["127.0.0.1:7501:7501"]
  n2:
    <<: *node
    command: [--name=n2, --advertise=n2:7401, --tls=/etc/process-hub/n2]
    volumes: ["secrets:/etc/process-hub:ro", "n2:/var/lib/process-hub"]
    ports: ["127.0.0.1:7502:7501"]
  n3:
    <<: *node
    command: [--name=n3, --advertise=n3:7401, --tls=/etc/process-hub/n3]
    volumes: ["secrets:/etc/process-hub:ro", "n3:/var/lib/process-hub"]
    ports: ["127.0.0.1:7503:7501"]
  n4:
    <<: *node
    profiles: [five]
    command: [--name=n4, --advertise=n4:7401, --tls=/etc/process-hub/n4]
    volumes: ["secrets:/etc/process-hub:ro", "n4:/var/lib/process-hub"]
  n5:
    <<: *node
    profiles: [five]
    command: [--name=n5, --advertise=n5:7401, --tls=/etc/process-hub/n5]
    volumes: ["secrets:/etc/process-hub:ro", "n5:/var/lib/process-hub"]

volumes:
  secrets:
  authority:
  n1:
  n2:
  n3:
  n4:
  n5:
