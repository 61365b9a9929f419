node:
  name: studio # /mnt/short.yaml:2:8
  data_dir: /mnt/studio # /mnt/short.yaml:2:22
  labels: # /mnt/short.yaml:2:45
    zone: cellar
  always_on: auto
  stop_delay: 0s
  stop_grace: 2m0s
api:
  listen: 127.0.0.1:11435
  take_port: ""
  shared_address: false
  tls:
    cert_file: ""
    key_file: ""
    self_signed: false
  cors:
    allowed_origins: []
  max_connections: 500 # /mnt/short.yaml:3:7
p2p:
  listen:
  - /ip4/0.0.0.0/tcp/11436
  - /ip4/0.0.0.0/udp/11436/quic-v1
  - /ip6/::/tcp/11436
  announce: []
  mdns: false # /mnt/short.yaml:4:7
  relay: auto
  port_mapping: false
  stun_servers: []
  limits:
    connections: 1024
    per_ip: 64
    member_streams: 4096
    relayed: 128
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
  dns: []
  dns_server: ""
  rendezvous: true
  dht: false
cluster:
  join: ""
  secret: ""
  founders: []
  voters: 3 # /mnt/short.yaml:5:11
engine:
  kind: ""
  url: ""
  command: ""
  models_dir: ""
  slots: 2 # /mnt/short.yaml:6:10
  env: {}
  api_key: ""
  memory: 0
  lend: 0
engines: # /mnt/short.yaml:7:1
- name: spare
  url: http://127.0.0.1:5009
  kind: openai
  slots: 2
  reserve: true
  daily_tokens: 5000
  max_wait: 5s
  timeout: 1m0s
gateway:
  max_body_bytes: 1073741824
  body_budget_bytes: 1073741824
  timeouts:
    header: 20s # /mnt/short.yaml:9:22
    read: 1m0s
    write: 1m0s
    idle: 2m0s
  retry:
    budget: 0.2
    floor: 1.0
  resume:
    attempts: 3
    max_bytes: 1048576
    wait: 15s
    drain_grace: 45s # /mnt/short.yaml:9:45
    thinking: restart
    seed: true
    pause: true
  stall:
    floor: 1.5s
    ceiling: 10s
  queue:
    max: 10000
    wait: 0s
schedule:
  policy: weighted # /mnt/short.yaml:10:12
  affinity: true
  background_work: true
  weights: # /mnt/short.yaml:10:30
    tower: 2.0
  aliases: {}
  think: {}
  availability:
    not_during: []
    not_on_battery: false
    not_above_gpu_percent: 0
context:
  enabled: true
  max: 0
  models: {}
prompt_cache:
  enabled: true
  folder: ""
  size: 20GB
  age: 72h0m0s
  daily_writes: 100GB
  standby: false
  checkpoints: true
sleep:
  wake: false
  wake_timeout: 1m0s
  after: 0s
  command: []
models:
  replicas: 1 # /mnt/short.yaml:11:10
  repair_after: 10m0s
  manual: false
  pull: []
  preload: []
  registry_listen: ""
  mirror: http://127.0.0.1:5000 # /mnt/short.yaml:11:23
  bandwidth: 0
  download_bandwidth: 0
  disk_reserve_bytes: 1000 # /mnt/short.yaml:11:56
  scoring_copies: true
  check_rate: 20000000
  check_every: 48h0m0s # /mnt/short.yaml:11:82
access:
  mode: auto
  limits:
    person: []
    address: []
fault:
  healing: act
  webhook: ""
history:
  enabled: true
  age: 438000h0m0s # /mnt/short.yaml:12:11
  size: 67108864B
telemetry:
  log_level: info
  log_format: text
  log_requests: false
  traces:
    endpoint: ""
    headers: {}
    sample: 1.0
