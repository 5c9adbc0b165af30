# Three nodes on one machine; see docs/operating/containers.md.
name: quorate

x-node: &node
  image: quorate:local
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  # A node that stops transfers its leaderships first.
  stop_grace_period: 30s
  depends_on:
    configure:
      condition: service_completed_successfully
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:7400/readyz"]
    interval: 5s
    timeout: 3s
    start_period: 60s

services:
  # Creates the cluster's ID and certificates at the first start. The authority's key stays in its own volume.
  configure:
    image: quorate:local
    pull_policy: never
    network_mode: none
    entrypoint: [configure-cluster]
    command: [/mnt/settings.toml, /var/lib/quorate, /etc/quorate, "3"]
    volumes:
      - ./settings.toml:/mnt/settings.toml:ro
      - authority:/var/lib/quorate
      - configuration:/etc/quorate
  quorate-0:
    <<: *node
    hostname: quorate-0
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7600:2379"]
    volumes: ["configuration:/etc/quorate:ro", "data-0:/var/lib/quorate", "scratch:/tmp"]
  quorate-1:
    <<: *node
    hostname: quorate-1
    ports: ["127.0.0.1:7401:7400", "127.0.0.1:7601:2379"]
    volumes: ["configuration:/etc/quorate:ro", "data-1:/var/lib/quorate", "scratch:/tmp"]
  quorate-2:
    <<: *node
    hostname: quorate-2
    ports: ["127.0.0.1:7402:7400", "127.0.0.1:7602:2379"]
    volumes: ["configuration:/etc/quorate:ro", "data-2:/var/lib/quorate", "scratch:/tmp"]

volumes:
  authority:
  configuration:
  data-0:
  data-1:
  data-2:
  # `quorate restore -` copies the backup to /tmp.
  scratch:
