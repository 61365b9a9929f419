# Open WebUI with a connection to an OllamaMax cluster that survives a node's failure. docs/containers.md says how to use it.
name: ollamamax-connect

services:
  ollamamax:
    image: localhost/ollamamax:latest
    pull_policy: never # it comes from `docker load`
    # Do not publish this port: whoever reaches it uses your API key.
    command: [connect, --listen, ":11434", "${CLUSTER:-}"] # CLUSTER and KEY are needed only for the first start
    environment:
      OLLAMAMAX_TOKEN: ${KEY:-}
    volumes:
      - data:/data
    healthcheck: {disable: true} # the image's check is for a node
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 15s # running responses get 10 s to finish
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
    restart: unless-stopped

  open-webui:
    image: ghcr.io/open-webui/open-webui:v0.12.4
    environment:
      OLLAMA_BASE_URL: http://ollamamax:11434
    ports:
      - 127.0.0.1:3000:8080 # the first visitor becomes its admin; after that, 3000:8080 opens it to the network
    volumes:
      - open-webui:/app/backend/data
    depends_on: [ollamamax]
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
    restart: unless-stopped

volumes:
  data:
  open-webui:
