# A Prometheus for an OllamaMax cluster. Put alerts.yml beside this file, and a key that can only read:
#
#     ollamamax key create --name prometheus --role viewer >ollamamax.key
#
# Only Prometheus's user should be able to read that file. The key works on all machines.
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
      # List the machines that listen on the network (--listen :11435). Each one reports the state of all machines, but only its own clients' requests.
      - targets: ["192.168.1.10:11435", "192.168.1.11:11435", "192.168.1.12:11435"]
