package promptcache

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// In these tests a message has 1,000 tokens, and an engine prefills it in 10 s.
const (
	messageTokens = 1000
	messageSize   = 256 << 10 // in a file
	readMessage   = 10 * time.Second
)

// llama plays a llama-server with one slot. Like the real one, it takes any file of the right length.
type llama struct {
	*machine
	facts runner.Facts

	// machine.mu guards these.
	slot        []uint64
	spoilt      bool // the slot's numbers are not those of its messages
	memory      [][]uint64
	task        int
	busy        bool
	cached      int
	restored    bool
	exactTokens int // in the slot after Read, which may end inside a message
}

// stateOf returns the bytes of a file: the tokens, and then two layers with a part for each message. A token is its message's number.
func stateOf(messages []uint64, binding string) []byte {
	data, _ := binary.Append(nil, binary.LittleEndian, []uint32{0x67677371, 2, uint32(len(messages) * messageTokens)})
	for _, m := range messages {
		data = append(data, bytes.Repeat(binary.LittleEndian.AppendUint32(nil, uint32(m)), messageTokens)...)
	}
	for layer := range 2 {
		for _, m := range messages {
			var seed [32]byte
			copy(seed[:], fmt.Sprint(m, " ", layer, binding))
			part := make([]byte, (messageSize-4*messageTokens)/2)
			rand.NewChaCha8(seed).Read(part)
			data = append(data, part...)
		}
	}
	return data
}

func (l *llama) Facts() runner.Facts { return l.facts }

func (l *llama) Awake(context.Context) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.loaded == l
}

func (l *llama) Slots(context.Context) ([]runner.Slot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	slot := runner.Slot{Busy: l.busy, Task: new(l.task), Tokens: cmp.Or(l.exactTokens, len(l.slot)*messageTokens)}
	if l.busy {
		slot.Cached, slot.Read = max(l.cached*messageTokens, l.begins), 1
	}
	slots := []runner.Slot{slot}
	for i := range l.emptySlots {
		slots = append(slots, runner.Slot{ID: i + 1, Busy: i < l.streams})
	}
	return slots, nil
}

func (l *llama) Save(_ context.Context, _ int, name string) (runner.Saved, error) {
	l.mu.Lock()
	data, tokens, takes, fails := stateOf(l.slot, l.facts.Binding), len(l.slot)*messageTokens, l.saveTakes, l.saveFails
	data = append(data, make([]byte, l.checkpointBytes)...)
	batchTakes := l.batchTakes
	l.saves++
	l.mu.Unlock()
	time.Sleep(batchTakes + takes)
	if fails != nil {
		return runner.Saved{}, errors.Join(fails, os.WriteFile(filepath.Join(l.folder, name), data[:100], 0o644))
	}
	return runner.Saved{Tokens: tokens, Size: int64(len(data)), Took: takes}, os.WriteFile(filepath.Join(l.folder, name), data, 0o644)
}

func (l *llama) Restore(_ context.Context, _ int, name string) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slot, l.restores = nil, l.restores+1
	data, err := os.ReadFile(filepath.Join(l.folder, name))
	data = data[:max(len(data)-l.checkpointBytes, 0)]
	if err != nil || len(data)%messageSize != 12 {
		return 0, runner.ErrRefused
	}
	tokens, err := runner.Tokens(bytes.NewReader(data), len(data)/messageSize*messageTokens)
	if err != nil {
		return 0, runner.ErrRefused
	}
	l.slot = messagesOf(tokens)
	l.spoilt, l.restored = !bytes.Equal(data, stateOf(l.slot, l.facts.Binding)), true
	return len(l.slot) * messageTokens, nil
}

func (l *llama) Vacate(context.Context) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.take([]uint64{0})
	return 0, nil
}

func messagesOf(tokens []int32) (messages []uint64) {
	for message := range slices.Chunk(tokens, messageTokens) {
		messages = append(messages, uint64(message[0]))
	}
	return messages
}

func (l *llama) Read(ctx context.Context, tokens []int32) (int, error) {
	var cached int
	l.with(func() {
		cached = l.exactTokens
		if len(l.slot) == 0 || l.slot[0] != uint64(tokens[0]) || cached > len(tokens) {
			cached = 0
		}
		l.slot, l.exactTokens, l.busy = messagesOf(tokens), len(tokens), true
		l.task++
		l.idleReads++
	})
	defer l.with(func() { l.busy = false })
	periodic.Sleep(ctx, time.Duration(len(tokens)-cached)*readMessage/messageTokens)
	return 0, ctx.Err()
}

// reusable returns how many messages of a cache a prompt can use.
func (l *llama) reusable(cache, messages []uint64) int {
	if n := commonMessages(cache, messages); n == len(cache) || !l.forwardOnly {
		return n
	}
	return 0
}

func commonMessages(a, b []uint64) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// take puts a prompt into the slot, and returns how many of its messages were cached.
func (l *llama) take(messages []uint64) (cached int) {
	if l.restored && l.hybrid {
		l.slot = nil
	}
	cached, l.exactTokens = l.reusable(l.slot, messages), 0
	keepsMost := commonMessages(l.slot, messages) > len(l.slot)/2 // then the real one neither writes nor reads its memory
	if !keepsMost && l.facts.Memory > 0 {
		l.memory = append(l.memory, l.slot)
	}
	if cached > 0 && l.spoilt {
		l.t.Error("the engine answers from a wrong cache")
	}
	for _, kept := range l.memory {
		if !keepsMost {
			cached = max(cached, l.reusable(kept, messages))
		}
	}
	l.slot, l.spoilt, l.restored, l.task = messages, false, false, l.task+1
	return cached
}

// machine is a node with its engine.
type machine struct {
	*world
	*Keeper
	id     cluster.NodeID
	folder string
	stop   func()
	mux    *http.ServeMux
	accept chan net.Conn

	mu                     sync.Mutex
	loaded                 *llama
	dead                   bool
	version, build         string
	memory, free           int64
	hybrid                 bool // with an old llama.cpp: it uses no restored cache
	forwardOnly, tellsSo   bool
	listed                 []cluster.Loaded // beside the runner's model, or instead of it
	stalled                atomic.Bool
	idleReads              int
	begins                 int           // tokens with which each prompt begins
	emptySlots             int           // that the runner shows beside its one
	streams                int           // those of them that are generating a response
	batchTakes             time.Duration // how long a save waits for the running batch
	checkpointBytes        int           // that each file has, whatever its length
	loadTakes, saveTakes   time.Duration
	saveFails              error
	loads, saves, restores int
	requests               atomic.Int64
	sent                   atomic.Int64 // bytes of files
}

// world is a cluster in virtual time.
type world struct {
	t        *testing.T
	machines map[cluster.NodeID]*machine
	state    atomic.Pointer[cluster.State]
	rate     atomic.Int64 // of each link, in bytes a second
}

// inWorld runs a test with a machine for each configuration: a, b and c.
func inWorld(t *testing.T, test func(w *world, m ...*machine), configs ...Config) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, machines: map[cluster.NodeID]*machine{}}
		w.rate.Store(100e6)
		w.state.Store(&cluster.State{Version: 5, Keys: map[string]cluster.Key{"ann": {}, "bob": {}}})
		var all []*machine
		for i := range configs {
			m := &machine{world: w, id: cluster.NodeID(rune('a' + i)), folder: filepath.Join(t.TempDir(), "prompts"), memory: 8 << 30, free: 1e12}
			if err := os.Mkdir(m.folder, 0o700); err != nil {
				t.Fatal(err)
			}
			w.machines[m.id], all = m, append(all, m)
			m.build = "1"
			m.make(configs[i])
		}
		for _, m := range all {
			m.run()
			defer func() { m.stop() }()
		}
		w.settle()
		test(w, all...)
	})
}

func (m *machine) make(cfg Config) {
	m.mux, m.accept = http.NewServeMux(), make(chan net.Conn)
	m.Keeper = New(cfg, Deps{
		Log: slog.New(slog.NewTextHandler(m.t.Output(), nil)), Self: m.id, View: m.view, State: m.state.Load, Changed: m.notifyAll,
		Place: func() Place { return Place{Folder: m.folder, Engines: []string{""}} },
		Free: func(context.Context, string) (free int64, _ error) {
			m.with(func() { free = m.free })
			return free, nil
		},
		Runner: func(context.Context, string, cluster.Model, bool) (Runner, error) {
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.loaded == nil {
				return nil, runner.ErrNotFound
			}
			return m.loaded, nil
		},
		Busy:            func(string) int { return int(m.requests.Load()) },
		Stalled:         func(string) bool { return m.stalled.Load() },
		PrefillPerToken: func(cluster.EngineID, string) float64 { return readMessage.Seconds() / messageTokens },
		Peers:           peercall.Caller{Transport: m, Name: func(id cluster.NodeID) string { return string(id) }}, Mesh: m, Links: m,
		Throttle: func(ctx context.Context, bytes int) error {
			m.sent.Add(int64(bytes))
			periodic.Sleep(ctx, duration(float64(bytes)/float64(m.rate.Load())))
			return ctx.Err()
		},
	})
	m.RegisterPeers(m.mux)
}

func (m *machine) run() {
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	k := m.Keeper
	running.Go(func() {
		if err := k.Run(ctx); err != nil {
			m.t.Error(err)
		}
	})
	m.stop = func() { cancel(); running.Wait() }
}

// restart starts the node again, and leaves its engine alone. The world must have no other machine.
func (m *machine) restart(cfg Config) {
	m.stop()
	m.make(cfg)
	m.run()
	m.settle()
}

func (m *machine) with(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

func (w *world) notifyAll() {
	for _, m := range w.machines {
		m.Notify()
	}
}

// settle lets everything happen that needs no more than a quiet half minute.
func (w *world) settle() {
	w.notifyAll()
	time.Sleep(30 * time.Second)
	synctest.Wait()
}

func (w *world) changeState(change func(*cluster.State)) {
	next := *w.state.Load()
	next.Version++
	change(&next)
	w.state.Store(&next)
	w.notifyAll()
}

func (m *machine) view() *cluster.View {
	var nodes []*cluster.Node
	for _, other := range m.machines {
		n := &cluster.Node{ID: other.id, Name: string(other.id), Condition: cluster.Alive, State: cluster.Active, PromptCache: other.Describe()}
		n.Models = []cluster.Model{{Name: "m:latest", Digest: "d", Footprint: &cluster.Footprint{PerToken: messageSize / messageTokens}}}
		other.with(func() {
			if n.Loaded = other.listed; other.listed == nil && other.loaded != nil {
				n.Loaded = []cluster.Loaded{{Name: "m:latest", ExpiresAt: time.Now().Add(time.Hour)}}
			}
			if n.Engine = (&cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Version: other.version, Condition: cluster.EngineReady}); other.dead {
				n.Condition = cluster.Dead
			}
		})
		nodes = append(nodes, n)
	}
	return cluster.NewView(m.id, time.Now(), nodes)
}

func (m *machine) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	r.RemoteAddr = string(m.id)
	m.machines[cluster.NodeID(r.URL.Host)].mux.ServeHTTP(w, r)
	return w.Result(), nil
}

func (m *machine) Link(cluster.NodeID) cluster.Link                     { return cluster.Link{} }
func (m *machine) Yield(_ context.Context, l net.Listener) net.Listener { return l }

func (m *machine) Listen(string) (net.Listener, error) {
	closed, stop := context.WithCancel(context.Background())
	return listener{m.accept, closed, stop}, nil
}

func (m *machine) Dial(ctx context.Context, id cluster.NodeID, _ string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	select {
	case m.machines[id].accept <- theirs:
		return ours, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

type listener struct {
	conns  chan net.Conn
	closed context.Context
	stop   context.CancelFunc
}

func (l listener) Addr() net.Addr { return &net.TCPAddr{} }
func (l listener) Close() error   { l.stop(); return nil }

func (l listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func (m *machine) load() *llama {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.loaded == nil {
		m.loads++
		m.loaded = &llama{machine: m, facts: runner.Facts{ID: fmt.Sprint(m.id, m.loads), Binding: m.build, Context: 1 << 20, Memory: m.memory, ForwardOnly: m.tellsSo}}
	}
	return m.loaded
}

func (m *machine) unload() { m.with(func() { m.loaded = nil }) }

// chat returns a conversation of so many messages. Conversations with different names have none in common.
func chat(name uint64, length int) (messages []uint64) {
	for i := range uint64(length) {
		messages = append(messages, 1000*name+i+1)
	}
	return messages
}

func turnOf(owner string, messages []uint64) *cluster.Turn {
	turn := &cluster.Turn{Owner: owner, Model: "m:latest", Bytes: len(messages) * messageTokens * textBytesPerToken}
	for i, m := range messages {
		turn.Prefix = append(turn.Prefix, cluster.Prefix{Digest: m, Bytes: (i + 1) * messageTokens * textBytesPerToken})
	}
	return turn
}

// read has the engine process a prompt, and returns how many messages it has prefilled.
func (m *machine) read(messages []uint64) (read int) {
	l := m.load()
	m.with(func() { l.cached, l.busy = l.take(messages), true; read = len(messages) - l.cached })
	time.Sleep(time.Duration(read)*readMessage + 100*time.Millisecond)
	m.with(func() { l.busy = false })
	return read
}

// response is what a turn has cost.
type response struct {
	read     int // messages
	took     time.Duration
	restored *cluster.Restored
}

// send sends a turn through the node, and returns with the end of its response.
func (m *machine) send(owner string, messages []uint64) response {
	m.t.Helper()
	return m.sendTurn(turnOf(owner, messages), messages)
}

// sendTurn is send for a turn whose messages have other lengths than usual.
func (m *machine) sendTurn(turn *cluster.Turn, messages []uint64) (a response) {
	m.t.Helper()
	began := time.Now()
	defer m.Enter(m.t.Context(), "", "m:latest", turn)()
	resp, restored, err := m.Around(m.t.Context(), m.view().SelfNode().Main(), cluster.Sending{
		Turn: turn, Load: func() error { time.Sleep(m.loadTakes); m.load(); return nil },
		Prompt: func(bool) (*http.Response, error) {
			m.requests.Add(1)
			a.read = m.read(messages)
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("answer"))}, nil
		},
	})
	if err != nil {
		m.t.Fatal(err)
	}
	a.took, a.restored = time.Since(began), restored
	m.requests.Add(-1)
	resp.Body.Close()
	return a
}

// reads sends a turn of ann, checks how many messages the engine has prefilled, and lets the world settle.
func (m *machine) reads(want int, messages []uint64) response {
	m.t.Helper()
	a := m.send("ann", messages)
	if a.read != want {
		m.t.Errorf("%s has read %d of %d messages, want %d", m.id, a.read, len(messages), want)
	}
	m.settle()
	return a
}

// onDisk returns the paths of the caches in the folder.
func (m *machine) onDisk() []string {
	files, _ := filepath.Glob(filepath.Join(m.folder, "*"+cacheSuffix))
	return slices.Clip(files)
}

func (m *machine) has(files int) {
	m.t.Helper()
	if got, listed := len(m.onDisk()), len(m.store.all()); got != files || listed != files {
		m.t.Errorf("%s has %d files and lists %d, want %d", m.id, got, listed, files)
	}
}

func rewrite(t *testing.T, file string, change func([]byte) []byte) {
	t.Helper()
	data, err := os.ReadFile(file)
	if err == nil {
		err = os.WriteFile(file, change(data), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func changed(change func(*Config)) Config {
	cfg := Default()
	change(&cfg)
	return cfg
}
