# Prometheus configuration for an OllamaMax cluster. Put alerts.yml next to this file, along with a read-only API key:
#
#     ollamamax key create prometheus --role viewer >ollamamax.key
#
# Only Prometheus's user should be able to read that file. The key works on all nodes.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job for each cluster. The alert ClusterDown needs a name that begins with "ollamamax".
  - job_name: ollamamax
    authorization:
      credentials_file: ollamamax.key
    # With api.tls, add `scheme: https`.
    static_configs:
      # List the nodes that are exposed on the network (--listen :11435). Each reports the state of all nodes, but only its own clients' requests.
      - targets: ["192.168.1.10:11435", "192.168.1.11:11435", "192.168.1.12:11435"]
