# All settings of OllamaMax with their defaults. Generated from the code by `go test ./internal/config -update`.
# Your file needs only the settings that you change. ${NAME} is replaced by the environment variable NAME.
# Write durations like 30s, 10m or 7d; a plain number means seconds. Write sizes like 128MiB or 12GB. A path may begin with ~.
# Changes need a restart of OllamaMax, unless the setting says "Takes effect at once".

node:

  # name is the node's display name. Default: the machine's host name.
  # name: studio

  # data_dir is the folder for all data that must survive a restart. Default: ~/.ollamamax.
  # data_dir: ~/.ollamamax

  # labels describe the node, such as {zone: cellar}, and can be used to place models. Default none. Takes effect at once.
  labels: {}

  # always_on is true for a machine that stays on, and false for one that comes and goes, such as a PC that is off at night.
  # Default auto: a battery, sleep.wake or repeated absences mean false. If another node has true, a new node also counts as
  # false until it has run for two weeks. Takes effect at once.
  always_on: auto

  # stop_delay is how long a node that is told to stop goes on serving while /readyz fails, so that a load balancer can take it out.
  # At most 5m. Default 0s. Takes effect at once.
  stop_delay: 0s

  # stop_grace is how long a stopping node then waits for running responses, from 1s to 1h. Default 2m. Takes effect at once.
  stop_grace: 2m0s

api:

  # listen is the address of the API and the web UI, as HOST:PORT. ":11435" exposes the node on the network.
  # Default 127.0.0.1:11435.
  listen: "127.0.0.1:11435"

  # take_port makes the node also serve port 11434, without API keys, in place of an Ollama that you have moved to port 11433.
  # true serves only this machine, and an address such as 0.0.0.0 exposes the port on the network. Default false.
  # If Ollama is a systemd service, use `ollamamax install --take-port` instead, which also moves it.
  take_port: ""

  # shared_address says that clients reach this node through an address that it shares with other nodes, such as a load balancer's.
  # Their `ollama pull`, `create`, `cp` and `rm` at api.listen then change the cluster's models, and not this machine's. Replicas may also
  # take more than a quarter of this node's disk. Default false.
  shared_address: false

  # tls turns on HTTPS. Default: plain HTTP.
  tls:

    # cert_file and key_file are PEM files. If they change, new connections use the new certificate.
    cert_file: ""
    key_file: ""

    # self_signed makes the node create a self-signed certificate, and log its fingerprint. Default false.
    self_signed: false

  # cors controls which web origins may call the API from a browser. Takes effect at once.
  cors:

    # allowed_origins are allowed in addition to this machine's own origins. "*" in an origin matches any text, and "*"
    # alone matches all origins. Patterns with "*" do not give access to operator routes.
    allowed_origins: []

  # max_connections is the maximum number of open client connections. Default 16384.
  max_connections: 16384

p2p:

  # listen are the multiaddrs (TCP or QUIC) on which the node accepts connections from other nodes. All of them must be
  # available, except that /ip6/:: is skipped on a machine without IPv6.
  # Default /ip4/0.0.0.0/tcp/11436, /ip4/0.0.0.0/udp/11436/quic-v1 and /ip6/::/tcp/11436, which a single node opens
  # only when it creates a join token or joins. If you set this, the node always listens.
  listen: [/ip4/0.0.0.0/tcp/11436, /ip4/0.0.0.0/udp/11436/quic-v1, "/ip6/::/tcp/11436"]

  # announce are the multiaddrs that other nodes should connect to, for a node behind a forwarded port. Default none:
  # they get the addresses of this machine's network interfaces.
  announce: []

  # mdns discovers the addresses of other nodes on the LAN, and advertises this node's. It never adds a node to the
  # cluster. Default true.
  mdns: true

  # relay connects nodes behind different NATs. Nodes with a public address forward encrypted traffic, for cluster
  # members only, until hole punching has established a direct connection. With auto, none of this runs until a node is
  # in another network or offers to relay. With on, this node relays even without a public address, for NATs inside a
  # private network. With off, it neither relays nor uses relays. Default auto.
  relay: auto

  # port_mapping asks the router, through UPnP or NAT-PMP, to forward the ports in listen from the internet while the
  # node runs. One such node is enough for a cluster. The external port is between 20000 and 29999, and does not change.
  # The API port is never forwarded. Default false.
  port_mapping: false

  # stun_servers, as HOST or HOST:PORT, let this node learn its public address before it knows a node in another network.
  # Join tokens then include that address. Default none: only other nodes are asked.
  stun_servers: []
  limits:

    # connections is the maximum total number of connections, from members and non-members. The last known addresses of
    # members may exceed it by a quarter. Default 1024.
    connections: 1024

    # per_ip is the maximum number of connections with one IP address (IPv6: one /56), inbound and outbound. It also limits
    # new connections per second, with bursts of four times as many. Loopback is exempt. Raise it if many nodes share an
    # address. Default 64.
    per_ip: 64

    # member_streams is the maximum number of streams with one member, in each direction. Default 4096.
    member_streams: 4096

    # relayed is the maximum number of connections that this node relays for one member. Their duration and traffic are
    # unlimited. Default 128.
    relayed: 128

    # memory is the total size of all streams' receive windows, in bytes. A window starts at 256 KiB, and may grow to 16
    # MiB while less than half of memory is allocated. A window uses RAM only while its reader is slower than the peer.
    # Default 4 GiB.
    memory: 4294967296

    # strangers is the maximum number of inbound connections from peers that are not members. A new connection evicts an
    # old one. Each such peer may have 2 connections and stranger_streams inbound streams, and is disconnected after
    # stranger_lifetime. Defaults 64, 16, 2 minutes.
    strangers: 64
    stranger_streams: 16
    stranger_lifetime: 2m0s

    # pending is the maximum number of new streams from members that have not named their protocol yet. pending_strangers
    # is the same limit for all non-members together. Further streams are reset. Defaults 1024, 64.
    pending: 1024
    pending_strangers: 64

    # preamble is how long a new stream may take to name its protocol, and then wait to be accepted. Default 5 s.
    preamble: 5s

    # backlog is the number of admitted streams that can queue for each listener without a goroutine of their own.
    # Default 128.
    backlog: 128

    # open_streams is the maximum number of concurrent streams on a listener that is open to non-members, such as the one
    # for joining. open_per_second limits new streams per second, with bursts of four times as many. open_per_peer is the same
    # rate limit for one peer. Defaults 32, 10, 1.
    open_streams: 32
    open_per_second: 10.0
    open_per_peer: 1.0

  # bootstrap lists addresses of other nodes, as multiaddrs that end in /p2p/ID. They are needed only if all the
  # addresses that this node remembers may have changed.
  bootstrap: []

  # dns lists host names that resolve to other nodes. They are looked up only while a node is missing. A name that
  # begins with "_" is looked up as SRV records: _ollamamax._tcp.example.org. Any other name is looked up as A or AAAA
  # records, as for a headless Kubernetes service, and may have a port: office.example.org:11436. Without a port, this
  # node's own peer port is used. A name never adds a node to the cluster. Default none.
  dns: []

  # dns_server is the IP:PORT of the name server for these names. Default none: the system's resolvers.
  dns_server: ""

  # rendezvous lets a node that reaches any one member learn the addresses of the others from it. This adds no messages.
  # Default true.
  rendezvous: true

  # dht looks up missing nodes in a distributed hash table (Kademlia). Only members can use the table, and only those
  # with this setting take part. The node must reach one of them in some other way. Default false.
  dht: false

cluster:

  # join is the join token of the cluster to join. The node must not belong to another cluster.
  join: ""

  # secret lets nodes form a cluster without join tokens, for example as Kubernetes pods. A node that has no cluster yet
  # contacts the nodes in p2p.dns, and joins those with the same secret. It replaces a member with the same name that
  # has been unreachable for 30 s, so give each node a unique name. Use at least 32 random characters, preferably as
  # "${NAME}". Anyone who knows the secret can join the cluster. Default none.
  secret: ""

  # founders are the names of the nodes that bootstrap a cluster with a secret. The first one creates the cluster once
  # all the others have confirmed that they have none. Until then, all nodes wait. Default none: the node only joins.
  founders: []

  # voters is the maximum number of nodes that vote on configuration changes. An even number is rounded down to an odd
  # one. Default 5.
  voters: 5

engine:

  # kind is ollama (the default), llama-server, openai or none. openai means any other OpenAI-compatible server. The
  # node translates requests between API formats if its engine lacks a route. With none, the node forwards all requests
  # to other nodes, and votes only if node.always_on is true or no node with an engine stays on.
  kind: ""

  # url is the address of a running engine. The default is http://127.0.0.1:11434 for ollama, and port 8080 or 9931
  # for llama-server. openai has no default. For an engine behind a reverse proxy with basic authentication, use
  # http://USER:PASSWORD@HOST:PORT.
  url: ""

  # command is the path of an ollama or llama-server binary that the node starts itself on a private port, instead of
  # using url.
  command: ""

  # models_dir is the engine's model folder. For an engine that the node starts, the default is "models" in the node's
  # data directory. For llama-server, the folder contains *.gguf files: a single model is loaded at startup, and several
  # are each loaded on their first request. For an Ollama in a container, set it to the host folder that holds its
  # models.
  models_dir: ""

  # slots is the engine's concurrency: the number of requests that it serves at once. 0 means that it is reported by the
  # engine or probed.
  slots: 0

  # env is added to the environment of the engine that the node starts.
  env: {}

  # api_key is sent to the engine as a bearer token, instead of the client's API key. "" sends none.
  api_key: ""

  # memory is how much memory (VRAM plus RAM) the cluster assumes this node has for models, such as 12GB. It may be
  # lower or higher than what the node detects. A larger model is not placed here, unless it is split. Default 0: what
  # the node detects. Takes effect at once.
  memory: 0

  # lend is how much of this machine's memory may be used for split models, which fit on no single node, such as 12GB.
  # It needs llama.cpp's ggml-rpc-server. The node caches its part of such a model on disk for a day. Default 0: none. Takes effect at once.
  lend: 0

# engines are this node's added engines, on this machine or another one: [{name: vllm, url: "http://127.0.0.1:8000"}].
# An entry may also have api_key, kind and slots, or command, models_dir and env, as in the engine section. The kind
# is detected if it is omitted. The cluster sends requests to added engines, but never changes their models.
# `fallback: true` makes an entry a fallback provider, which may have daily_tokens, max_wait and timeout.
# `ollamamax engine add` adds one without editing this file. Takes effect at once.
engines: []

gateway:

  # max_body_bytes is the maximum size of a request body. Blob uploads are streamed and have no limit. Default 1 GiB. Takes effect at once.
  max_body_bytes: 1073741824

  # body_budget_bytes limits the memory of all request bodies together, not counting the first 64 KiB of each. It is at most a fifth of
  # the machine's or the container's RAM. A body that does not fit waits its turn, in a temporary file if it is large. Small and waiting
  # bodies may take a quarter more, and one body from another node may exceed the limit. Queued requests may use as much again, and at
  # least 256 MiB, for those 64 KiB, their headers and their connections. Above that, they are rejected with 503. Default 1 GiB.
  body_budget_bytes: 1073741824

  # timeouts protect against clients that are slow or gone.
  timeouts:

    # header is the time allowed for a request's headers to arrive. Default 10s.
    header: 10s

    # read is the time allowed for each chunk of a body to arrive. The whole body may take one more second per KiB.
    # Default 60s. Takes effect at once.
    read: 1m0s

    # write is the time allowed for a client to accept each chunk of a response. Default 60s. Takes effect at once.
    write: 1m0s

    # idle is how long an idle connection is kept open. Default 2m.
    idle: 2m0s

  # retry limits how many requests are retried.
  retry:

    # budget is the fraction of requests that may be retried in vain. Requests that succeed do not count. Default 0.2.
    budget: 0.2

    # floor is the number of failed retries per second that are always allowed. Default 1.
    floor: 1.0

  # resume configures mid-stream failover, in which another node resumes an interrupted response. Takes effect at once.
  resume:

    # attempts is how many times one response may fail over to another node. 0 turns mid-stream failover off. Default 3.
    attempts: 3

    # max_bytes limits the text that is buffered for failover. A longer response is aborted if its node fails. Default 1
    # MiB.
    max_bytes: 1048576

    # wait is how long an interrupted response waits while no node can resume it, or four times as long if its
    # connection used NAT hole punching. Default 15s.
    wait: 15s

    # drain_grace is how long responses may continue on a node that is being drained. Other nodes then resume them where
    # possible. With 0, responses move immediately. Default 30s.
    drain_grace: 30s

    # thinking decides what happens if a response is interrupted while the model is thinking, and the next node's
    # reasoning differs: restart the thinking (the default), or error. A background job resumes its thinking where it can.
    thinking: restart

    # seed adds a seed to requests whose responses could not be regenerated identically without one. Default true.
    seed: true

    # pause lets a running request with low priority give way to one of higher priority, and resume afterwards. Default true.
    pause: true

  # stall controls when a request is also sent to a second node because the first one has stopped sending. Takes effect at once.
  stall:

    # floor is the shortest pause between two tokens that counts as a stall, however regular the stream has been.
    # Default 1.5s.
    floor: 1.5s

    # ceiling is the pause that always counts as a stall, even before the first token. An engine gets more time to process
    # a long prompt, and three times as much while it may be generating a tool call. Default 10s.
    ceiling: 10s

  # queue limits the requests that are waiting for a free slot. Takes effect at once.
  queue:

    # max is the maximum number of queued requests on one entry node. Beyond it, the newest request of the caller with the
    # most requests is rejected. With the default, gateway.body_budget_bytes also limits their memory. Default 10000.
    max: 10000

    # wait is the maximum time that a request spends in the queue. Default 0: as long as its client waits.
    wait: 0s

# Takes effect at once.
schedule:

  # policy is the load balancing policy, which chooses among the nodes that can serve a request. Default soonest.
  policy: soonest

  # affinity turns on session affinity, which prefers nodes that have the start of the conversation in their KV cache.
  # Default true.
  affinity: true

  # background_work turns on speed probes and background loads, which measure idle nodes and let a faster one take over.
  # It also lets an idle engine process an agent's history before a follow-up.
  # With false, the node neither sends nor accepts them. Default true.
  background_work: true

  # weights are the nodes' weights, by node name, for the weighted policy. Default 1. A node with weight 0 gets no new
  # requests, but may still resume an interrupted response.
  weights: {}

  # aliases are additional names for models. Each maps to a list of models, of which the first available one is used.
  aliases: {}

  # think has a default for thinking for each alias: false, true, low, medium or high. A client's own value wins, and a model
  # that cannot think gets none.
  think: {}

  # availability controls when the cluster may use this node's engine.
  availability:

    # not_during lists the hours, in local time, in which the engine is unavailable, such as "09:00-17:30" or "Mon-Fri
    # 22:00-06:00". The days are those on which the period begins.
    not_during: []

    # not_on_battery makes the engine unavailable while the machine runs on battery.
    not_on_battery: false

    # not_above_gpu_percent makes the engine unavailable while another program, such as a game, keeps the GPU utilization at
    # or above this percentage. 0 ignores the GPU.
    not_above_gpu_percent: 0

prompt_cache:

  # enabled turns on the persistent KV cache, which saves a long conversation's KV cache to disk and restores it instead
  # of processing the prompt again. It works automatically for engines that the node starts. For your own Ollama, run
  # `ollamamax cache on`. With false, the node deletes its cache files. Default true.
  enabled: true

  # folder is for a llama-server that you start yourself with --slot-save-path: set it to the same folder. Other users
  # must not have access to it. Default none.
  folder: ""

  # size limits the total size of the cache files. They also never use more than a quarter of the free disk space.
  # Default 20GB. Takes effect at once.
  size: 20GB

  # age is how long a cache file is kept. Default 72h. Takes effect at once.
  age: 72h0m0s

  # daily_writes limits the bytes written per day, to reduce disk wear. Default 100GB. Takes effect at once.
  daily_writes: 100GB

  # standby copies each cache file to a second node with the model. If this node fails, only the last turn is processed
  # again. Default false. Takes effect at once.
  standby: false

  # checkpoints lets hybrid and sliding-window models, such as Qwen3.5 and Gemma 4, reuse a system prompt that several
  # requests share. The node sends that part to Ollama once as a request of its own. It also has an agent's history processed
  # before a follow-up. This needs no files, and does not depend on `enabled`. Default true. Takes effect at once.
  checkpoints: true

# Takes effect at once.
sleep:

  # wake lets the cluster wake this machine when a request needs one of its models, except during
  # schedule.availability.not_during. Enable wake-on-LAN in the machine's firmware and operating system. Another node on
  # its LAN must be awake. Default false.
  wake: false

  # wake_timeout is how long this machine may take to wake. Waiting requests then get an error, and the node counts as
  # failed. Default 1m.
  wake_timeout: 1m0s

  # after suspends this machine once it has been idle for this long, such as 30m. It needs wake, and Linux with systemd.
  # Default 0: only the system's own power settings suspend the machine.
  after: 0s

  # command is the program that suspends this machine, with its arguments. The user that runs OllamaMax must be allowed
  # to run it. Default [systemctl, suspend].
  command: []

models:

  # replicas is the desired number of replicas of a model that is pulled or created through the cluster, unless the
  # request says otherwise. "all" means every eligible node. If fewer nodes are eligible, each of them gets one.
  # Default 2. Takes effect at once.
  replicas: 2

  # repair_after is how long a node may be unreachable, or a replica missing, before the cluster creates another replica.
  # An expected absence may last 30 days, or one if no other node has the model. An operator's changes are applied
  # immediately. Default 10m. Takes effect at once.
  repair_after: 10m0s

  # manual keeps the cluster from adding, replacing or deleting models on this node, even for a repair or an update. Only
  # commands that are sent to this node change them. It still serves its models, and other nodes can copy them.
  # The machine's owner can also set this with `ollamamax config set models.manual true`. Default false. Takes effect at once.
  manual: false

  # share lets devices on the network use this machine's models without an API key, through the port 11434 of any node that is open to
  # them. They can then read, prompt and copy these models. The machine's owner can also set this with
  # `ollamamax config set models.share true`. Default false. Takes effect at once.
  share: false

  # pull lists models that the cluster pulls and replicates if it does not have them yet. A pull that fails is retried.
  # Remove a model from the list before you delete it. Default none. Takes effect at once.
  pull: []

  # preload lists models that this node keeps loaded whenever it has them. Default none. Takes effect at once.
  preload: []

  # registry_listen is the address of the internal registry that this node's Ollama pulls from: an IPv4 address of this
  # machine, and a port. Only that Ollama may connect, and it needs a secret. Set this if `ollamamax doctor` tells you
  # to. Default: a free port on 127.0.0.1, and for an Ollama in a container also port 11437 on the container's bridge.
  registry_listen: ""

  # mirror is the URL of the registry for model names without a host. Default: Ollama's own. If this node's Ollama has
  # to pull a model directly, it also uses the mirror, and the URL must then have no path.
  mirror: https://registry.ollama.ai

  # bandwidth limits replication between nodes, in bytes per second in each direction. While the engine is serving
  # requests, a quarter of it is used. Default 0: no limit.
  bandwidth: 0

  # download_bandwidth limits downloads from registries, in bytes per second for the whole cluster, such as 5MB/s or
  # 40Mbit/s. The nodes that are downloading share it evenly. Default 0: no limit. Takes effect at once.
  download_bandwidth: 0

  # disk_reserve_bytes is the disk space that the cluster keeps free. It refuses a replica that would need it. Only `ollama pull`
  # may use it, on the entry node. The machine's owner can also set this with
  # `ollamamax config set models.disk_reserve_bytes 50GB`. Default 1 GiB. Takes effect at once.
  disk_reserve_bytes: 1073741824

  # scoring_copies lets the node put a rewritten copy of a reranker into Ollama at its first request, which takes as much disk space
  # as the model. With false, the copies are deleted, and only Qwen3 rerankers without a head work on this node. Default true.
  scoring_copies: true

  # check_rate is how many bytes per second of the engine's model files are read to detect corruption. While the engine
  # is serving requests, a quarter of it is used. 0 turns the checks off. Default 20 MB/s. Takes effect at once.
  check_rate: 20000000

  # check_every is how often each model file is checked. Default 720h (30 days). Takes effect at once.
  check_every: 720h0m0s

access:

  # mode controls who needs an API key.
  # auto (the default): everyone. But if the API listens only on loopback, programs on this machine need a key only for
  # admin actions.
  # required: everyone, always.
  # open: anyone can use, pull and delete models without a key.
  # trusted: like auto, but any program that can reach the API is an operator without a key, and an admin if it connects
  # from this machine, even through a proxy. Web pages get no extra rights.
  mode: auto

  # limits are rate limits and quotas that apply to everyone. For the limits of one API key, see
  # `ollamamax key create --help`. Takes effect at once.
  limits:

    # person lists the limits of each user, across all of that user's API keys, such as [600/m, 5000/d]. Default none.
    person: []

    # address lists the limits of each client IP address that sends requests without an API key. Default none.
    address: []

# Takes effect at once.
fault:

  # healing controls self-healing while this node is the leader: act (the default), propose (each repair must be
  # approved with `ollamamax plans approve`), or off. With off, the other nodes also make no repairs on this node.
  # Failover always stays on.
  healing: act

  # webhook is a URL that receives a JSON POST when a fault begins and when it ends. Default none.
  webhook: ""

history:

  # enabled records the user, model, tokens and timings of each request, but never a prompt or a response. Default true.
  enabled: true

  # age is how long a request is kept. Default 7d.
  age: 168h0m0s

  # size is the disk space for the history on each node. The oldest requests are deleted first. Default 64MiB.
  size: 67108864B

telemetry:

  # log_level is debug, info (the default), warn or error. Takes effect at once.
  log_level: info

  # log_format is text (the default) or json.
  log_format: text

  # log_requests logs one line at level info for each finished inference request, with the user, the model, the node that
  # served it, and its duration. The prompt's text is never logged. Default false.
  log_requests: false

  # traces sends an OpenTelemetry trace of each inference request to a collector, with the time in the queue, each node
  # that was tried, and each failover. Set it on every node. A trace never contains the text of a prompt or response, an
  # API key, or a user's name.
  traces:

    # endpoint is the URL of an OTLP/HTTP collector, such as http://localhost:4318. The node appends /v1/traces if the URL
    # does not end with it. Requests never wait for the collector: if it is down or too slow, spans are dropped.
    # Default none: no traces.
    endpoint: ""

    # headers are sent to the collector with each request, such as {Authorization: "Bearer ${TRACES_KEY}"}. Default none.
    headers: {}

    # sample is the fraction of requests that are traced, from 0 to 1. A request's traceparent header takes precedence.
    # Default 1.
    sample: 1.0
