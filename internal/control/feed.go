package control

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/coder/websocket"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// feed sends live data to web pages, over the WebSocket of GET /api/v1/ws. Each topic has one value. A page first gets all topics, and then
// each topic again when its value has changed. A slow page misses old values and delays nobody.
type feed struct {
	deps   Deps
	topics []*topic

	mu   sync.Mutex
	open map[string]int // number of WebSockets, by user or address
}

// feedProtocol is the WebSocket's subprotocol. Browsers cannot set headers for a WebSocket, so a page offers its session as a second
// subprotocol, "bearer." followed by the token.
const feedProtocol = "ollamamax"

// topic is one value that all pages share.
type topic struct {
	name   string
	maxAge time.Duration // maximum age of the value
	get    func(context.Context) any

	mu          sync.Mutex
	refreshedAt time.Time     // start of the last refresh
	refreshDone chan struct{} // closed when the last refresh has ended; nil before the first one
	last        any           // the value, which is read-only
	data        []byte        // the value as JSON; nil until the first refresh has ended
}

func newFeed(deps Deps) *feed {
	return &feed{deps: deps, open: map[string]int{}, topics: []*topic{
		{name: "nodes", maxAge: feedEvery, get: func(context.Context) any { return statusForWebUI(deps) }},
		{name: "models", maxAge: time.Second, get: func(context.Context) any { return listModels(deps) }},
		{name: "requests", maxAge: time.Second, get: func(ctx context.Context) any {
			list, missing := deps.Requests(ctx, false, true)
			return api.Requests{Requests: list, Missing: missing}
		}},
		{name: "transfers", maxAge: time.Second, get: func(ctx context.Context) any {
			list, missing := deps.Transfers(ctx)
			return api.Transfers{Transfers: list, Missing: missing}
		}},
		{name: "predictions", maxAge: time.Second, get: func(context.Context) any { return deps.Predictions() }},
		{name: "faults", maxAge: feedEvery, get: faultFeed(deps)},
		{name: "plans", maxAge: time.Second, get: func(ctx context.Context) any { return api.Plans{Plans: repairPlans(ctx, deps)} }},
		{name: "links", maxAge: 5 * time.Second, get: func(ctx context.Context) any { return deps.Links(ctx) }},
		{name: "speed", maxAge: 10 * time.Second, get: func(ctx context.Context) any { return deps.Speed(ctx) }},
	}}
}

const (
	feedEvery   = 500 * time.Millisecond // time between two checks for changed topics
	maxFeeds    = 20                     // limit of open WebSockets for one user or address
	feedWait    = 100 * time.Millisecond // longest wait for the refresh of a topic
	feedTimeout = 20 * time.Second       // time that a page may take to accept a message
	feedSilence = 2 * time.Second        // a page that gets no message for longer looks for another node
)

// value returns the topic's value as JSON, after refreshing it if necessary.
func (t *topic) value(ctx context.Context) []byte {
	t.refreshIfStale(ctx)

	t.mu.Lock()
	defer t.mu.Unlock()
	return t.data
}

// cached returns the result of the last refresh that has ended, or nil if there is none.
func (t *topic) cached() any {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

// refreshIfStale refreshes a value that is too old. It waits no longer than feedWait for the new one, because a node that hangs must not
// delay the other topics.
func (t *topic) refreshIfStale(ctx context.Context) {
	// Without this tolerance, a check that comes slightly early would put off the refresh until the next one.
	const tolerance = feedEvery / 2

	t.mu.Lock()
	if !isRefreshing(t.refreshDone) && time.Since(t.refreshedAt) >= t.maxAge-tolerance {
		t.refreshedAt = time.Now()
		t.refreshDone = make(chan struct{})
		// Other pages use the value too, so the refresh must go on if this page leaves.
		go t.refresh(context.WithoutCancel(ctx), t.refreshDone)
	}
	done := t.refreshDone
	t.mu.Unlock()

	select {
	case <-done:
	case <-time.After(feedWait):
	}
}

func (t *topic) refresh(ctx context.Context, done chan struct{}) {
	defer close(done)
	value := t.get(ctx)
	data := marshal(value)

	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = value
	t.data = data
}

// valueFor returns the part of the topic's value that a caller may see, or nil if there is none.
func (t *topic) valueFor(ctx context.Context, who cluster.Caller) []byte {
	data := t.value(ctx)
	seesAll := !who.Restricted() && !who.NoFallback
	if data == nil || seesAll {
		return data
	}

	if shown, ok := shownTo(who, t.cached()); ok {
		return marshal(shown)
	}
	return nil
}

// isRefreshing reports whether the refresh that will close done is still running.
func isRefreshing(done chan struct{}) bool {
	select {
	case <-done:
		return false
	default:
		return done != nil
	}
}

// message is one message on the WebSocket.
type message struct {
	Type string          `json:"type"`
	Time time.Time       `json:"time"`
	Data json.RawMessage `json:"data"`
}

// enter counts a WebSocket of a user or address. ok is false if there are too many; otherwise the caller must call leave at the end.
func (f *feed) enter(who string) (leave func(), ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open[who] >= maxFeeds {
		return nil, false
	}

	f.open[who]++
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.open[who]--
		if f.open[who] == 0 {
			delete(f.open, who)
		}
	}, true
}

// serve upgrades a request to a WebSocket, and sends the topics over it.
func (f *feed) serve(w http.ResponseWriter, r *http.Request) {
	who := cluster.CallerOf(r.Context())
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	leave, ok := f.enter(cmp.Or(who.User, address))
	if !ok {
		http.Error(w, "the web UI is open in too many tabs: close some of them", http.StatusServiceUnavailable)
		return
	}
	defer leave()

	// The library need not check the origin, because access.OriginFilter has done so.
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{
		Subprotocols:       []string{feedProtocol},
		CompressionMode:    websocket.CompressionContextTakeover,
		InsecureSkipVerify: true,
	})
	if err != nil {
		// Accept has already responded with the error.
		return
	}
	defer conn.CloseNow()

	ctx := conn.CloseRead(context.WithoutCancel(r.Context()))
	f.sendUpdates(ctx, conn, who)
}

// sendUpdates sends each topic whenever it changes, until the page leaves or must reconnect.
func (f *feed) sendUpdates(ctx context.Context, conn *websocket.Conn, who cluster.Caller) {
	ticker := time.NewTicker(feedEvery)
	defer ticker.Stop()
	sent := map[string][]byte{}
	lastSentAt := time.Now()

	for {
		// Closing the WebSocket makes the page reconnect, to another node or with its new rights.
		if f.deps.Stopping() || f.rightsChanged(who) {
			return
		}

		for _, t := range f.topics {
			data := t.valueFor(ctx, who)
			if data == nil || bytes.Equal(sent[t.name], data) {
				continue
			}
			if err := send(ctx, conn, message{Type: t.name, Time: time.Now().UTC(), Data: data}); err != nil {
				return
			}
			sent[t.name] = data
			lastSentAt = time.Now()
		}

		// A keep-alive goes out one tick before the page would give up on this node.
		if time.Since(lastSentAt) >= feedSilence-feedEvery {
			if err := send(ctx, conn, message{Type: "time", Time: time.Now().UTC()}); err != nil {
				return
			}
			lastSentAt = time.Now()
		}

		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// rightsChanged reports whether a caller has signed out since it was identified, or its API key has become invalid or got other rights.
func (f *feed) rightsChanged(who cluster.Caller) bool {
	if who.Session.ID != "" && f.deps.Sessions.Ended(who) {
		return true
	}
	if who.User == "" {
		return false
	}
	key, err := f.deps.State().Key(who.Key, time.Now())
	return err != nil || !who.SameRights(key)
}

func send(ctx context.Context, conn *websocket.Conn, m message) error {
	ctx, cancel := context.WithTimeout(ctx, feedTimeout)
	defer cancel()
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return conn.Write(ctx, websocket.MessageText, text)
}

// statusForWebUI returns the cluster's status for the web UI. It leaves out fields that the UI does not show or that change all the time.
func statusForWebUI(deps Deps) api.Status {
	v := deps.View()
	s := statusOfView(v, deps.Strangers())
	s.Nodes = make([]*cluster.Node, len(v.Nodes))
	for i, n := range v.Nodes {
		s.Nodes[i] = nodeForWebUI(n)
	}
	return s
}

func nodeForWebUI(n *cluster.Node) *cluster.Node {
	shown := *n
	shown.Models = nil
	shown.Blobs = nil
	shown.PeerAddrs = nil
	shown.Fetches = nil
	shown.FailedFetches = nil
	shown.Forecasts = nil
	shown.Unusual = nil
	shown.Symptoms = nil
	shown.Paces = nil
	shown.Remedies = nil
	if n.Condition == cluster.Alive {
		shown.LastSeen = time.Time{}
	}

	// The topic "models" lists the models of all engines, so only what the memory bars need stays here.
	shown.Loaded = loadedForWebUI(&n.Machine, &n.EngineState)
	shown.OtherEngines = slices.Clone(n.OtherEngines)
	for i, added := range n.OtherEngines {
		shown.OtherEngines[i].Models = nil
		shown.OtherEngines[i].Loaded = nil
		if usesNodeMemory(added) {
			shown.OtherEngines[i].Loaded = loadedForWebUI(&n.Machine, &added)
		}
	}
	return &shown
}

// loadedForWebUI returns an engine's loaded models for the memory bars. If the engine reports no size, the size of the file stands in.
func loadedForWebUI(m *cluster.Machine, e *cluster.EngineState) []cluster.Loaded {
	list := make([]cluster.Loaded, len(e.Loaded))
	for i, l := range e.Loaded {
		l.Fit = m.FitOf(l)

		// If Ollama uses no GPU, the bar shows the model's size in RAM, from Ollama's /api/ps.
		if l.VRAM == 0 && l.Fit != cluster.Spilled {
			l.VRAM = gjson.GetBytes(l.PS, "size").Int()
		}
		if l.Size == 0 && l.VRAM == 0 {
			file, _ := e.Model(cluster.CanonicalModel(l.Name))
			l.Size = file.Size
		}

		l.PS = nil
		l.ExpiresAt = time.Time{}
		list[i] = l
	}
	return list
}

// usesNodeMemory reports whether an added engine runs on its node's machine, and is not already counted under another name.
func usesNodeMemory(e cluster.EngineState) bool {
	if e.Engine == nil || e.Engine.Fallback != nil || e.SameAs != "" {
		return false
	}
	return e.Engine.Site != nil && e.Engine.Site.Machine != ""
}
