# Three nodes for development, on 127.0.0.1:9042 to 9044. See docs/operate/containers.md.
name: accordd

x-container: &container
  image: ${ACCORDD_IMAGE:-localhost/accordd:0.7.0}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  configs:
    - { source: accordd, target: /etc/accordd/accordd.toml }

x-node: &node
  <<: *container
  command: [serve, --config, /etc/accordd/accordd.toml]
  depends_on:
    keygen: { condition: service_completed_successfully }
  restart: on-failure
  # A node waits up to 10 s for its requests, and then writes a checkpoint.
  stop_grace_period: 1m
  # A node sizes its caches and queues by this.
  mem_limit: 1g

services:
  keygen:
    <<: *container
    command: [keygen, --config, /etc/accordd/accordd.toml, --if-missing]
    healthcheck: { disable: true }
    volumes: ["keys:/etc/accordd/keys"]

  node-1:
    <<: *node
    environment: { ACCORDD_NODE: "1" }
    ports: ["127.0.0.1:9042:9042"]
    volumes: ["keys:/etc/accordd/keys:ro", "data-1:/var/lib/accordd"]

  node-2:
    <<: *node
    environment: { ACCORDD_NODE: "2" }
    ports: ["127.0.0.1:9043:9042"]
    volumes: ["keys:/etc/accordd/keys:ro", "data-2:/var/lib/accordd"]

  node-3:
    <<: *node
    environment: { ACCORDD_NODE: "3" }
    ports: ["127.0.0.1:9044:9042"]
    volumes: ["keys:/etc/accordd/keys:ro", "data-3:/var/lib/accordd"]

  # For `docker compose run --rm admin COMMAND`. It reaches the nodes as a client on the host does.
  admin:
    <<: *container
    profiles: [tools]
    command: [status, --config, /etc/accordd/accordd.toml]
    healthcheck: { disable: true }
    network_mode: host
    volumes: ["keys:/etc/accordd/keys:ro"]

configs:
  accordd: { file: accordd.toml }

volumes:
  keys:
  data-1:
  data-2:
  data-3:
