# OllamaMax with an Ollama beside it, on Linux. docs/containers.md says how to use it.
name: ollamamax

services:
  ollama:
    image: ollama/ollama:0.41.2
    network_mode: host
    environment:
      OLLAMA_HOST: 127.0.0.1:11434 # the network reaches it only through OllamaMax
      OLLAMA_MODELS: /models
    volumes:
      - models:/models
      - ollama:/root/.ollama
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}} # by default, Docker never rotates a log
    restart: unless-stopped
    # For NVIDIA GPUs, with the NVIDIA Container Toolkit:
    # deploy: {resources: {reservations: {devices: [{driver: nvidia, count: all, capabilities: [gpu]}]}}}
    # For AMD GPUs, change the image to ollama/ollama:0.41.2-rocm, and add:
    # devices: [/dev/kfd, /dev/dri]

  ollamamax:
    image: localhost/ollamamax:latest
    pull_policy: never # it comes from `docker load`
    command: [serve, --listen, ":11435", "--join=${JOIN:-}"] # JOIN is a join token, needed only for the first start
    network_mode: host # other nodes and invitations need the host's own address
    volumes:
      - data:/data
      - ./ollamamax-config:/etc/ollamamax:ro,z # for an optional config.yaml; z is for SELinux
      - models:/models:ro # to replicate models to other nodes, and to verify their files
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    depends_on: [ollama] # so Ollama stops last
    stop_grace_period: 66m # only an upper bound: the node waits for running responses for node.stop_grace, 2 min by default
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
    restart: unless-stopped

volumes:
  data:
  models:
  ollama:
