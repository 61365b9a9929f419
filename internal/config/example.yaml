# All settings of OllamaMax with their defaults. Generated from the code by `go test ./internal/config -update`.
# Your file needs only the settings that you change. ${NAME} is replaced by the environment variable NAME.
# Write times like 30s, 10m or 7d; a number alone means seconds. Write sizes like 128MiB or 12GB. A path may begin with ~.
# A change needs a restart of OllamaMax, unless the setting says "Takes effect at once".

node:

  # name is the node's name for people. Default: the machine's host name.
  # name: studio

  # data_dir is the folder for everything that must survive a restart. Default: ~/.ollamamax.
  # data_dir: ~/.ollamamax

  # labels describe the node for operators, such as {zone: cellar}. Default none. Takes effect at once.
  labels: {}

api:

  # listen is the address of the API, as HOST:PORT. ":11435" lets the network in. Default 127.0.0.1:11435.
  listen: "127.0.0.1:11435"

  # tls turns on HTTPS. Default: plain HTTP.
  tls:

    # cert_file and key_file are PEM files. New connections use changed files.
    cert_file: ""
    key_file: ""

    # self_signed lets the node create its own certificate. The log has the fingerprint. Default false.
    self_signed: false

  # cors says which web pages may use the API. Takes effect at once.
  cors:

    # allowed_origins are allowed besides the origins of the machine itself. "*" in an origin matches any text, and "*" alone matches all
    # origins. Patterns with "*" do not open the operators' routes.
    allowed_origins: []

  # max_connections is the most open connections at the same time. Default 16384.
  max_connections: 16384

p2p:

  # listen are the multiaddrs to listen on, TCP or QUIC. Every one must succeed.
  # Default /ip4/0.0.0.0/tcp/11436 and /ip4/0.0.0.0/udp/11436/quic-v1.
  listen: [/ip4/0.0.0.0/tcp/11436, /ip4/0.0.0.0/udp/11436/quic-v1]

  # announce are the multiaddrs that other nodes are to dial, for a node behind a forwarded port. Default none:
  # they get the addresses of this machine's network interfaces.
  announce: []

  # mdns finds members' addresses on the local network, and shows this node's. It makes nobody a member.
  # Default true.
  mdns: true

  # relay connects members behind different NATs. Members that the internet can reach pass the encrypted bytes on, for members only, until
  # hole punching has made a direct connection. With auto, nothing of this runs until a member is in another network or offers to relay.
  # With on, this node relays even without a public address, for NATs inside a private network. With off, it neither relays nor uses
  # relays. Default auto.
  relay: auto

  # port_mapping asks the router, by UPnP or NAT-PMP, to open the ports of listen to the internet while the node runs. One such machine
  # is enough for a cluster. The outside port is between 20000 and 29999, and stays the same.
  # It never opens the port of the API. Default false.
  port_mapping: false

  # stun_servers, as HOST or HOST:PORT, tell this node its public address before it knows a member in another network. Join tokens
  # then have that address. Default none: only members are asked.
  stun_servers: []
  limits:

    # connections is the most connections in all, members and strangers. Members' last addresses get a quarter more. Default 1024.
    connections: 1024

    # per_ip is the most connections with one IP address (IPv6: one /56), inbound and outbound. It is also the most
    # new ones a second, with bursts of four times as many. Loopback is not counted.
    # Raise it when many nodes share an address. Default 64.
    per_ip: 64

    # member_streams is the most streams with one member in each direction. Default 4096.
    member_streams: 4096

    # relayed is the most connections that this node relays for one member. Their time and their bytes have no limit. Default 128.
    relayed: 128

    # memory is the sum of all streams' receive windows, in bytes. A window begins with 256 KiB, and may grow to
    # 16 MiB while less than half of memory is given away. A window takes real memory only while
    # its reader is slower than the peer. Default 4 GiB.
    memory: 4294967296

    # strangers is the most inbound connections of peers that are no members. A new one takes the place of an old
    # one. Each stranger may have 2 connections and stranger_streams inbound streams. Its connections are
    # closed after stranger_lifetime. Defaults 64, 16, 2 minutes.
    strangers: 64
    stranger_streams: 16
    stranger_lifetime: 2m0s

    # pending is the most new streams of members that have not named their protocol yet. pending_strangers is the
    # same for all strangers together. Further streams are reset. Defaults 1024, 64.
    pending: 1024
    pending_strangers: 64

    # preamble is how long a new stream may take to name its protocol, and then wait to be accepted. Default 5 s.
    preamble: 5s

    # backlog is how many admitted streams can wait for each listener without a goroutine of their own. Default 128.
    backlog: 128

    # open_streams is the most streams at the same time on a listener that is open to strangers, such as the one for
    # joining. open_per_second is the most new ones a second, with bursts of four times as many.
    # open_per_peer is the same for one peer. Defaults 32, 10, 1.
    open_streams: 32
    open_per_second: 10.0
    open_per_peer: 1.0

  # bootstrap has addresses of members, as multiaddrs that end in /p2p/ID. The node needs them only if all addresses that it remembers may have
  # changed.
  bootstrap: []

  # dns has names that lead to members. The node looks them up only while it misses a member. A name that begins with "_" has SRV
  # records: _ollamamax._tcp.example.org. Any other name has A or AAAA records, as a headless service of Kubernetes does. It may have a port:
  # office.example.org:11436. Without one, this node's own port counts. A name makes nobody a member. Default none.
  dns: []

  # dns_server is the IP:PORT of the server that knows these names. Default none: this machine's own servers.
  dns_server: ""

  # rendezvous makes every member a meeting point: a node that reaches one member learns from it where the others are. It sends no
  # messages of its own. Default true.
  rendezvous: true

  # dht asks a distributed hash table (Kademlia) for missing members. Only members can use the table, and only those with this setting
  # take part. The node must reach one of them in another way. Default false.
  dht: false

cluster:

  # join is the token of a cluster to join. The node must not have a cluster yet.
  join: ""

  # secret lets machines form a cluster without tokens, as the pods of Kubernetes do. A machine that has no cluster yet asks those that
  # p2p.dns names, and joins one with the same secret. It replaces a member of its own name that is silent for 30 s, so give
  # each machine another name. Give at least 32 random characters, best as "${NAME}". Whoever knows the secret can become a member.
  # Default none.
  secret: ""

  # founders are the names of the machines that begin a cluster with a secret. The first one founds it, when all others have said that
  # they have none. Until then, all machines wait. Default none: the machine only joins.
  founders: []

  # voters is the most nodes that vote on changes to the cluster. An even number means the odd number below it. Default 5.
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

# engines are more engines of this node, on this machine or on another box: [{name: vllm, url: "http://127.0.0.1:8000"}].
# An entry may also have api_key, kind and slots, or command, models_dir and env, as in engine. The kind is found out if it is missing.
# The cluster sends them requests, and never changes their models. `ollamamax engine add` adds one without this file. Takes effect at once.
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

  # queue limits the requests that wait for an engine. Takes effect at once.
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

  # availability says when the cluster may use this node's engine.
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

  # wake lets the cluster wake this machine when it needs one of its models, except in the hours of schedule.availability.not_during. Turn on
  # wake-on-LAN in the machine's firmware and system. Another member in its local network must be awake. Default false.
  wake: false

  # wake_timeout is how long this machine may take to wake. Then prompts get an error, and the machine counts as failed. Default 1m.
  wake_timeout: 1m0s

  # after puts this machine to sleep when nobody has used it for so long, such as 30m. It needs wake, and Linux with systemd.
  # Default 0: only the system's own power settings put the machine to sleep.
  after: 0s

  # command is the program that puts this machine to sleep, with its arguments. The user that runs OllamaMax must be allowed to do that.
  # Default [systemctl, suspend].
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

  # mode says who needs a key. auto (the default): everybody. But if the API listens on loopback only, programs on this machine need one only
  # for what an administrator does. required: everybody, always. open: everybody can use, pull and delete models without a key.
  # trusted: as auto, but every program that reaches the API is an operator without a key, and an administrator if it connects from this
  # machine, also through a proxy. Web pages get nothing more.
  mode: auto

  # limits apply to everybody. For the limits of one key, see `ollamamax key create --help`. Takes effect at once.
  limits:

    # person limits each user, over all of the user's keys. Default none.
    person: []

    # address limits each client address that sends requests without a key. Default none.
    address: []

# Takes effect at once.
fault:

  # healing says what the cluster does about faults, if this node leads: act (the default), propose (a person approves each remedy with
  # `ollamamax plans approve`), or off. With off, this machine is also left alone by the others. Answers always go on elsewhere.
  healing: act

  # webhook is a URL that gets a POST with JSON when something is wrong, and when it is over. Default none.
  webhook: ""

telemetry:

  # log_level is debug, info (the default), warn or error. Takes effect at once.
  log_level: info

  # log_format is text (the default) or json.
  log_format: text

  # log_requests writes one line at level info for each finished prompt: the user, the model, the node that answered,
  # and the time that the answer took. The line never has the prompt's text. Default false.
  log_requests: false

  # traces sends an OpenTelemetry trace of each prompt to a collector: the wait in the queue, each machine that was asked, and each resume.
  # Set it on every machine. traces never have the text of a prompt or an answer, a key, or the name of a user.
  traces:

    # endpoint is the URL of a collector that takes OTLP over HTTP, such as http://localhost:4318. The node adds /v1/traces if the
    # URL does not end with it. Prompts never wait for the collector: if it is away or too slow, spans are lost. Default none: no traces.
    endpoint: ""

    # headers go to the collector with each request, such as {Authorization: "Bearer ${TRACES_KEY}"}. Default none.
    headers: {}

    # sample is the share of prompts that are traced, from 0 to 1. If a prompt has a traceparent header, that header decides. Default 1.
    sample: 1.0
