# OllamaMax with an Ollama beside it, on Linux. docs/containers.md says how to use it.
name: ollamamax

services:
  ollama:
    image: ollama/ollama:0.40.4
    network_mode: host
    environment:
      OLLAMA_HOST: 127.0.0.1:11434 # the network reaches it only through OllamaMax
      OLLAMA_MODELS: /models
    volumes:
      - models:/models
      - ollama:/root/.ollama
    restart: unless-stopped
    # For NVIDIA cards, with NVIDIA's container toolkit:
    # deploy: {resources: {reservations: {devices: [{driver: nvidia, count: all, capabilities: [gpu]}]}}}

  ollamamax:
    image: localhost/ollamamax:latest
    pull_policy: never # it comes from `docker load`
    command: [serve, --listen, ":11435", "--join=${JOIN:-}"] # JOIN is a token of the cluster to join; it is needed only once
    network_mode: host # other machines and invitations need this machine's own address
    volumes:
      - data:/data
      - models:/models:ro # to give copies to other machines, and to check the files
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    depends_on: [ollama] # so Ollama stops last
    stop_grace_period: 45s # running answers get 30 s
    restart: unless-stopped

volumes:
  data:
  models:
  ollama:
