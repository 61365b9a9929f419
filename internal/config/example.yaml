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

api:

  # listen is the address of the API and the web UI, as HOST:PORT. ":11435" exposes the node on the network.
  # Default 127.0.0.1:11435.
  listen: "127.0.0.1:11435"

  # tls turns on HTTPS. Default: plain HTTP.
  tls:

    # cert_file and key_file are PEM files. New connections use changed files.
    cert_file: ""
    key_file: ""

    # self_signed lets the node create its own certificate. The log has the fingerprint. Default false.
    self_signed: false

  # cors controls which web origins may call the API from a browser. Takes effect at once.
  cors:

    # allowed_origins are allowed besides the origins of the machine itself. "*" in an origin matches any text, and "*" alone matches all
    # origins. Patterns with "*" do not open the operators' routes.
    allowed_origins: []

  # max_connections is the maximum number of open client connections. Default 16384.
  max_connections: 16384

p2p:

  # listen are the multiaddrs (TCP or QUIC) on which the node accepts connections from other nodes. All of them must be
  # available.
  # Default /ip4/0.0.0.0/tcp/11436 and /ip4/0.0.0.0/udp/11436/quic-v1.
  listen: [/ip4/0.0.0.0/tcp/11436, /ip4/0.0.0.0/udp/11436/quic-v1]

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

  # kind is ollama (the default), llama-server, openai or none. openai means any other server with OpenAI's /v1 routes.
  # The node translates requests that its engine has no route for. With none, the node forwards all requests to other nodes, and never votes.
  kind: ""

  # url is the address of a running engine. The default is http://127.0.0.1:11434 for ollama and
  # http://127.0.0.1:8080 for llama-server. openai has no default.
  # For an engine behind a proxy with basic authentication, write http://USER:PASSWORD@HOST:PORT.
  url: ""

  # command is the path of an ollama or a llama-server that the node starts itself on a private port, instead of using url.
  command: ""

  # models_dir is the model folder of the engine that the node starts. The default is "models" in the node's data
  # directory. For a llama-server the folder contains *.gguf files. A single model is loaded at the start. Of
  # several, each is loaded at its first request. For an Ollama in a container, name the host's folder that has its models.
  models_dir: ""

  # slots is the number of requests that the engine serves at once. 0 means the engine's own report, if it has one.
  slots: 0

  # env is added to the environment of the engine that the node starts.
  env: {}

  # api_key is sent to the engine as a bearer token, instead of the client's. "" sends none.
  api_key: ""

  # memory is how much memory the cluster counts on for models here, cards included, such as 12GB. It may be less or more than
  # the node finds. Larger models do not come here whole. Default 0: what the node finds. Takes effect at once.
  memory: 0

  # lend is how much memory of this machine the other nodes may use for models that are larger than any one machine, such as
  # 12GB. It needs ggml-rpc-server, a program of llama.cpp. The node keeps its part of such a model on its disk for a day. Default 0: none. Takes effect at once.
  lend: 0

# engines are this node's added engines, on this machine or another one: [{name: vllm, url: "http://127.0.0.1:8000"}].
# An entry may also have api_key, kind and slots, or command, models_dir and env, as in the engine section. The kind
# is detected if it is omitted. The cluster sends requests to added engines, but never changes their models.
# `ollamamax engine add` adds one without editing this file. Takes effect at once.
engines: []

gateway:

  # max_body_bytes bounds a request's body in memory. Blobs are not kept in memory and have no limit. Default 128 MiB. Takes effect at once.
  max_body_bytes: 134217728

  # body_budget_bytes bounds the memory of all bodies together, without the first 64 KiB of each. Above the limit, requests are
  # refused with 503. Default 1 GiB.
  body_budget_bytes: 1073741824

  # timeouts are for clients that are slow or gone.
  timeouts:

    # header is the time for a request's header to arrive. Default 10s.
    header: 10s

    # read is the time for each piece of a body to arrive. The whole body may take one second more for each KiB. Default 60s.
    read: 1m0s

    # write is the time for a client to accept each piece of an answer. Default 60s.
    write: 1m0s

    # idle is how long an idle connection is kept. Default 2m.
    idle: 2m0s

  # retry bounds second attempts.
  retry:

    # budget is the share of requests that may be retried. Default 0.2.
    budget: 0.2

    # floor is how many retries a second are always allowed. Default 1.
    floor: 1.0

  # resume says how another node goes on with a broken answer. Takes effect at once.
  resume:

    # attempts is how often another node may go on with one answer. 0 means never. Default 3.
    attempts: 3

    # max_bytes bounds the text that is kept for that. A longer answer breaks with its node.
    # Default 1 MiB.
    max_bytes: 1048576

    # wait is how long a broken answer waits for a node that can go on with it; four times as long after a punched connection. Default 15s.
    wait: 15s

    # drain_grace is how long answers may go on at a node that an operator drains. Then other nodes go on with
    # them, as far as they can. Default 30s. With 0, answers move at once.
    drain_grace: 30s

    # thinking says what happens if an answer broke while its model was thinking, and another node thinks
    # something else: restart the thinking (the default), or error.
    thinking: restart

    # seed adds a seed to requests whose answers could not be repeated without one. Default true.
    seed: true

  # stall says when a second node is asked because the first is silent. Takes effect at once.
  stall:

    # floor is the shortest silence between two tokens that counts, however regular the stream was. Default 1.5s.
    floor: 1.5s

    # ceiling is the silence that counts, also before the first token. An engine gets more time to read a long prompt, and three
    # times as much where it may be writing a tool call. Default 10s.
    ceiling: 10s

  # queue limits the requests that are waiting for a free slot. Takes effect at once.
  queue:

    # max is the greatest number of requests that wait at a gateway. If it is exceeded, the newest request of the
    # caller with most requests is refused. Default 1000.
    max: 1000

    # wait is the greatest time that a request waits. Default 0: as long as its client waits.
    wait: 0s

# Takes effect at once.
schedule:

  # policy chooses among the nodes that can serve a request. Default soonest.
  policy: soonest

  # affinity prefers nodes that have the beginning of the conversation cached. Default true.
  affinity: true

  # weights are for the policy weighted, by the nodes' names. Default 1. A node with weight 0 gets no new
  # requests, but may continue a broken answer.
  weights: {}

  # aliases are additional names for models. Each has a list of models, of which the first available one is used.
  aliases: {}

  # availability controls when the cluster may use this node's engine.
  availability:

    # not_during are hours in local time, such as "09:00-17:30" or "Mon-Fri 22:00-06:00". The days say when the hours begin.
    not_during: []

    # not_on_battery makes the engine unavailable while the machine runs on battery.
    not_on_battery: false

    # not_above_gpu_percent makes the engine unavailable while another program, such as a game, uses a GPU at least that
    # much. 0 ignores the GPU.
    not_above_gpu_percent: 0

prompt_cache:

  # enabled saves the cache of a long conversation, and restores it instead of reading the prompt again. It works by itself for engines
  # that the node starts. For your own Ollama, type `ollamamax cache on`. With false, the node deletes its files. Default true.
  enabled: true

  # folder is for your own llama-server, if you start it with --slot-save-path: give the same folder. Other users must not be able to
  # enter it. Default none.
  folder: ""

  # size bounds all files together. They also take at most a quarter of the disk's free space. Default 20GB. Takes effect at once.
  size: 20GB

  # age is the time after which a file is deleted. Default 72h. Takes effect at once.
  age: 72h0m0s

  # daily_writes bounds the bytes that are written in a day, to spare the disk. Default 100GB. Takes effect at once.
  daily_writes: 100GB

  # standby copies each file to a second machine with the model. If this machine dies, only the last turn is read again. Default false. Takes effect at once.
  standby: false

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

  # replicas is how many nodes hold a model that is pulled or created through the cluster, unless the
  # caller says otherwise; "all": every node that can. Where fewer can, as many as can. Default 2. Takes effect at once.
  replicas: 2

  # repair_after is how long a node may be away, or a copy be gone, before the cluster makes another copy. A node that was stopped properly, or
  # whose machine has a battery, may be away for a day. What an operator orders is done at once. Default 10m. Takes effect at once.
  repair_after: 10m0s

  # preload names models that this node keeps loaded whenever it holds them. Default none. Takes effect at once.
  preload: []

  # registry_listen is the address of the registry that this node's Ollama pulls from: an IPv4 address of this machine, and a port.
  # Only that Ollama's side may connect, and it needs a secret. Set it if `ollamamax doctor` says so. Default: a free port
  # of 127.0.0.1, and for an Ollama in a container also port 11437 of the container's bridge.
  registry_listen: ""

  # mirror is the URL of the registry that names without a host mean. Default: Ollama's own. If this machine's Ollama
  # has to pull by itself, it also asks the mirror, whose URL must have no path for that.
  mirror: https://registry.ollama.ai

  # bandwidth is the most bytes a second that go to other nodes, and as much the other way; 0 (the default): no
  # limit. While the engine answers prompts a quarter of it is used.
  bandwidth: 0

  # disk_reserve_bytes of the disk stay free: a model that would need them is refused. Default 1 GiB. Takes effect at once.
  disk_reserve_bytes: 1073741824

  # check_rate is how many bytes a second of the engine's blobs are read to find those that have changed on the disk; while
  # the engine answers prompts a quarter of it. Default 20 MB/s; 0: never. Takes effect at once.
  check_rate: 20000000

  # check_every is how long after a check of a blob the next one is due. Default 24h. Takes effect at once.
  check_every: 24h0m0s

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

    # person limits each user, over all of the user's keys. Default none.
    person: []

    # address limits each client address that sends requests without a key. Default none.
    address: []

# Takes effect at once.
fault:

  # healing controls self-healing while this node is the leader: act (the default), propose (each repair must be
  # approved with `ollamamax plans approve`), or off. With off, the other nodes also make no repairs on this node.
  # Failover always stays on.
  healing: act

  # webhook is a URL that receives a JSON POST when a fault begins and when it ends. Default none.
  webhook: ""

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
