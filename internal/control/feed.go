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
	name  string
	every time.Duration // maximum age of the value
	get   func(context.Context) any

	mu   sync.Mutex
	at   time.Time     // start of the last renewal
	read chan struct{} // closed when the last renewal has ended
	last any           // the value; nobody changes it
	data []byte        // the value as JSON; nil until the first renewal has ended
}

func newFeed(deps Deps) *feed {
	return &feed{deps: deps, open: map[string]int{}, topics: []*topic{
		{name: "nodes", every: feedEvery, get: func(context.Context) any { return statusForWebUI(deps) }},
		{name: "models", every: time.Second, get: func(context.Context) any { return listModels(deps) }},
		{name: "requests", every: time.Second, get: func(ctx context.Context) any {
			list, missing := deps.Requests(ctx, false, true)
			return api.Requests{Requests: list, Missing: missing}
		}},
		{name: "transfers", every: time.Second, get: func(ctx context.Context) any {
			list, missing := deps.Transfers(ctx)
			return api.Transfers{Transfers: list, Missing: missing}
		}},
		{name: "predictions", every: time.Second, get: func(context.Context) any { return deps.Predictions() }},
		{name: "faults", every: feedEvery, get: faultFeed(deps)},
		{name: "plans", every: time.Second, get: func(ctx context.Context) any { return api.Plans{Plans: remedies(ctx, deps)} }},
		{name: "links", every: 5 * time.Second, get: func(ctx context.Context) any { return deps.Links(ctx) }},
		{name: "speed", every: 10 * time.Second, get: func(ctx context.Context) any { return deps.Speed(ctx) }},
	}}
}

const (
	feedEvery   = 500 * time.Millisecond
	maxFeeds    = 20 // for one user, or for one address
	feedWait    = 100 * time.Millisecond
	feedTimeout = 20 * time.Second // for a page that accepts no data
	feedSilence = 2 * time.Second  // a page that gets no message for longer looks for another node
)

// value returns the topic's value as JSON. It renews a value that is too old, but waits no longer than feedWait for the new one: a node
// that hangs must not delay the other topics.
func (t *topic) value(ctx context.Context) []byte {
	t.mu.Lock()
	if !renewing(t.read) && time.Since(t.at) >= t.every-feedEvery/2 {
		t.at, t.read = time.Now(), make(chan struct{})
		go t.renew(context.WithoutCancel(ctx), t.read) // other pages use the value too, so it must not end with this one
	}
	read := t.read
	t.mu.Unlock()
	select {
	case <-read:
	case <-time.After(feedWait):
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.data
}

func (t *topic) renew(ctx context.Context, read chan struct{}) {
	defer close(read)
	value := t.get(ctx)
	data := marshal(value)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last, t.data = value, data
}

// valueFor returns the part of the topic's value that a caller may see, or nil if there is none.
func (t *topic) valueFor(ctx context.Context, who cluster.Caller) []byte {
	data := t.value(ctx)
	if data == nil || !who.Restricted() {
		return data
	}
	t.mu.Lock()
	value := t.last
	t.mu.Unlock()
	if shown, ok := shownTo(who, value); ok {
		return marshal(shown)
	}
	return nil
}

// renewing reports whether a renewal with this read channel is still running.
func renewing(read chan struct{}) bool {
	select {
	case <-read:
		return false
	default:
		return read != nil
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
		if f.open[who]--; f.open[who] == 0 {
			delete(f.open, who)
		}
	}, true
}

func (f *feed) serve(w http.ResponseWriter, r *http.Request) {
	who := cluster.CallerOf(r.Context())
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	leave, ok := f.enter(cmp.Or(who.User, address))
	if !ok {
		http.Error(w, "the web UI is open in too many tabs: close some of them", http.StatusServiceUnavailable)
		return
	}
	defer leave()
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{
		Subprotocols: []string{feedProtocol}, CompressionMode: websocket.CompressionContextTakeover,
		InsecureSkipVerify: true, // access.OriginFilter has checked the origin
	})
	if err != nil {
		return // Accept has sent the error
	}
	defer conn.CloseNow()
	ctx := conn.CloseRead(context.WithoutCancel(r.Context()))
	ticker := time.NewTicker(feedEvery)
	defer ticker.Stop()
	sent, last := map[string][]byte{}, time.Now()
	for {
		if f.deps.Stopping() {
			return // the page then connects to another node
		}
		if who.User != "" {
			k, err := f.deps.State().Key(who.Key, time.Now())
			if err != nil || !who.SameRights(k) {
				return // the key was revoked, or the page must connect again with its new rights
			}
		}
		for _, t := range f.topics {
			data := t.valueFor(ctx, who)
			if data == nil || bytes.Equal(sent[t.name], data) {
				continue
			}
			if err := send(ctx, conn, message{t.name, time.Now().UTC(), data}); err != nil {
				return
			}
			sent[t.name], last = data, time.Now()
		}
		if time.Since(last) >= feedSilence-feedEvery {
			if err := send(ctx, conn, message{Type: "time", Time: time.Now().UTC()}); err != nil {
				return
			}
			last = time.Now()
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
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
		shown := *n
		shown.Models, shown.Blobs, shown.PeerAddrs, shown.Fetches, shown.Forecasts, shown.Unusual = nil, nil, nil, nil, nil, nil
		shown.Symptoms, shown.Paces, shown.Remedies = nil, nil, nil
		if n.Condition == cluster.Alive {
			shown.LastSeen = time.Time{}
		}
		shown.Loaded = loadedForWebUI(&n.EngineState)
		shown.OtherEngines = slices.Clone(n.OtherEngines)
		for j, added := range n.OtherEngines {
			shown.OtherEngines[j].Models, shown.OtherEngines[j].Loaded = nil, nil // the list of models has them
			if usesNodeMemory(added) {
				shown.OtherEngines[j].Loaded = loadedForWebUI(&added)
			}
		}
		s.Nodes[i] = &shown
	}
	return s
}

// loadedForWebUI returns an engine's loaded models for the memory bars. If the engine reports no size, the size of the file stands in.
func loadedForWebUI(e *cluster.EngineState) []cluster.Loaded {
	list := make([]cluster.Loaded, len(e.Loaded))
	for i, l := range e.Loaded {
		if l.VRAM == 0 { // Ollama does not use a GPU
			l.VRAM = gjson.GetBytes(l.PS, "size").Int()
		}
		if l.Size == 0 && l.VRAM == 0 {
			file, _ := e.Model(cluster.CanonicalModel(l.Name))
			l.Size = file.Size
		}
		l.PS, l.ExpiresAt = nil, time.Time{}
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
