node:
  name: studio
  data_dir: /mnt/studio
  labels:
    zone: cellar
api:
  listen: 127.0.0.1:11435
  cors:
    allowed_origins: []
  max_connections: 500
p2p:
  listen:
  - /ip4/0.0.0.0/tcp/11436
  - /ip4/0.0.0.0/udp/11436/quic-v1
  announce: []
  mdns: false
  limits:
    connections: 1024
    per_ip: 64
    member_streams: 4096
    memory: 4294967296
    strangers: 64
    stranger_streams: 16
    stranger_lifetime: 2m0s
    pending: 1024
    pending_strangers: 64
    preamble: 5s
    backlog: 128
    open_streams: 32
    open_per_second: 10.0
    open_per_peer: 1.0
  bootstrap: []
cluster:
  join: ""
  voters: 3
engine:
  kind: ""
  url: ""
  command: ""
  models_dir: ""
  slots: 2
  env: {}
  api_key: ""
gateway:
  max_body_bytes: 134217728
  body_budget_bytes: 1073741824
  timeouts:
    header: 20s
    read: 1m0s
    write: 1m0s
    idle: 2m0s
  retry:
    budget: 0.2
    floor: 1.0
    hedge: 0s
  resume:
    attempts: 3
    max_bytes: 1048576
    wait: 15s
    drain_grace: 45s
    thinking: restart
    seed: true
  queue:
    max: 1000
    wait: 10m0s
  stall:
    floor: 1.5s
    ceiling: 30s
    first_floor: 10s
    first_ceiling: 10m0s
schedule:
  policy: weighted
  affinity: true
  ceiling: true
  weights:
    tower: 2.0
  aliases: {}
  availability:
    not_during: []
    not_on_battery: false
    not_above_gpu_percent: 0
models:
  replicas: 1
  preload: []
  registry_listen: ""
  mirror: http://127.0.0.1:5000
  bandwidth: 0
  disk_reserve_bytes: 1000
  check_rate: 20000000
  check_every: 48h0m0s
access:
  mode: auto
telemetry:
  log_level: info
  log_format: text
