# Scrapes the nodes of one machine. They serve metrics only on loopback, so each machine needs a Prometheus.
# Give each node a fixed port with `admin.listen`, and list those that run here.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - atoll.rules.yml

# With several machines, keep `rule_files` at a central Prometheus that runs with `--web.enable-remote-write-receiver`.
# On the others, replace it with this, and run Prometheus in agent mode:
#
# remote_write:
#   - url: https://prometheus.example.com/api/v1/write

scrape_configs:
  # Rules and dashboards rely on this name. `instance` must be set, because all machines have the same addresses.
  # Add no label `region`: Atoll's series have their own, the region that answered.
  - job_name: atoll
    static_configs:
      - { targets: ["127.0.0.1:7405"], labels: { instance: fra1-control } }
      - { targets: ["127.0.0.1:7406"], labels: { instance: fra1-edge } }
      - { targets: ["127.0.0.1:7407"], labels: { instance: fra1-gateway } }
      - { targets: ["127.0.0.1:7408"], labels: { instance: fra1-host } }
