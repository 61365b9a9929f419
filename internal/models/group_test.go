package models

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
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
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/owner"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
	"github.com/ollamamax/ollamamax/internal/plan"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// group is nodes of one process in a mesh of memory, each with a fake Ollama that keeps files, and a registry that they may
// ask. What is agreed and told is seen by all at once.
type group struct {
	t           *testing.T
	mesh        *mesh.Memory
	host        *memnet.Host // of all engines and registries
	registry    *registrytest.Registry
	registryDir string
	upstream    *httptest.Server
	cfg         Config

	mu      sync.Mutex
	state   *cluster.State
	leader  cluster.NodeID
	idle    bool   // the leader does nothing by itself
	refusal error  // of the leader, for a model that nobody holds
	refuses int    // how many placement requests to refuse, like a leader that sees all engines still starting
	cut     bool   // nothing can be agreed
	weights string // the digest that the View gives as the weights of every model
	members map[cluster.NodeID]*member
	logs    sync.Mutex // of logged: nodes write while they hold locks of their own
	logged  bytes.Buffer
}

// member is a node of the group.
type member struct {
	*Models
	plan     *plan.Planner
	g        *group
	id       cluster.NodeID
	data     string            // the node's
	folder   string            // the engine's
	files    *Files            // nil: it is an Ollama
	own      bool              // the engine's folder is the node's
	hidden   bool              // the engine's folder cannot be read
	sleeps   bool              // when it is dead, it seems asleep
	proxy    http.RoundTripper // of the engine alone; nil: none
	os       string            // as runtime.GOOS; its CPU is arm64
	noOllama bool              // its engine is of another kind
	ollama   string            // its engine's version; "": unknown
	parent   string            // of all its models
	memory   int64             // bytes; 0: unknown
	engine   *httptest.Server
	http     *http.Transport
	stop     func()
	loses    atomic.Int32  // so many responses of other nodes are lost
	readOnly atomic.Bool   // the engine cannot write to its folder
	changes  atomic.Int32  // of what the node has published
	swept    time.Duration // how far ahead of the time sweepLater has been
	net      *mesh.MemoryNode

	// Under the group's lock.
	held  []cluster.Model
	dead  bool
	leads bool // its plan runs
}

// simulate runs a test in virtual time, so that no timeout depends on the load of the machine.
func simulate(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, test)
}

// newGroup must be called inside simulate.
func newGroup(t *testing.T, ids ...cluster.NodeID) *group {
	t.Helper()
	// This runs last. net/http lingers on a connection whose request it did not read to the end, even after its server has closed.
	t.Cleanup(func() { time.Sleep(time.Second) })

	g := &group{t: t, mesh: mesh.NewMemory(), registryDir: t.TempDir(), cfg: Default(), members: map[cluster.NodeID]*member{}}
	g.registry = registrytest.New(g.registryDir)
	g.host = memnet.New().AddHost("all")
	g.upstream = g.serve(g.registry)
	t.Cleanup(g.upstream.Close)
	g.cfg.Mirror = g.upstream.URL
	g.cfg.DiskReserveBytes, g.cfg.RepairAfter = 0, time.Millisecond
	var err error
	if g.state, err = cluster.NewState().Apply(cluster.NewFound(time.Now(), ids[0], string(ids[0]), nil)); err != nil {
		t.Fatal(err)
	}
	g.state.Members = maps.Clone(g.state.Members)
	for _, id := range ids {
		g.state.Members[id] = cluster.Member{ID: id, Name: string(id)}
	}
	t.Cleanup(func() {
		if t.Failed() {
			g.mu.Lock()
			defer g.mu.Unlock()
			t.Log(g.logged.String())
		}
	})
	return g
}

// serve starts a server on the group's host.
func (g *group) serve(h http.Handler) *httptest.Server {
	g.t.Helper()
	listener, err := g.host.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		g.t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: h}}
	server.Start()
	return server
}

func (g *group) transport() *http.Transport {
	return &http.Transport{DisableKeepAlives: true, DialContext: g.host.Dial}
}

// Write takes what the nodes log.
func (g *group) Write(b []byte) (int, error) {
	g.logs.Lock()
	defer g.logs.Unlock()
	return g.logged.Write(b)
}

// start starts all nodes; the first one leads. Before may change what they have.
func (g *group) start(before ...func(*member)) []*member {
	g.t.Helper()
	var all []*member
	for _, id := range slices.Sorted(maps.Keys(g.state.Members)) {
		n := &member{g: g, id: id, data: g.t.TempDir(), folder: g.t.TempDir()}
		for _, f := range before {
			f(n)
		}
		g.open(n)
		all = append(all, n)
	}
	g.lead(all[0])
	return all
}

// open starts a node, or starts it again.
func (g *group) open(n *member) {
	t := g.t
	t.Helper()
	direct := cmp.Or[http.RoundTripper](n.proxy, g.transport())
	n.engine = g.serve(enginetest.New(enginetest.Config{Folder: n.folder, Models: []enginetest.Model{}, Transport: direct}))
	n.http = g.transport()
	in := g.mesh.Node(n.id, mesh.Deps{Admit: func(cluster.NodeID) error { return nil }})
	n.net = in
	peering, err := in.Listen("http/1")
	if err != nil {
		t.Fatal(err)
	}
	n.refresh(t.Context())
	peers := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, err
		}
		return in.Dial(ctx, cluster.NodeID(host), "http/1")
	}}
	log := slog.New(slog.NewTextHandler(g, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", n.id)
	view := func() *cluster.View { return g.view(n.id) }
	caller := peercall.Caller{Transport: losing{peers, &n.loses}, Name: func(id cluster.NodeID) string { return string(id) }}
	n.plan = plan.New(plan.Deps{
		Remedies: func(_, _ []cluster.NodeID) ([]plan.Step, bool) { return nil, false },
		Log:      log, Self: n.id, View: view, State: g.agreed, Apply: g.apply, Refresh: g.seen, Peers: caller, Do: n.do,
		Config: func() placement.Config {
			return placement.Config{RepairAfter: g.cfg.RepairAfter}
		},
	})
	m, err := Open(g.cfg, Deps{
		Log: log, DataDir: n.data, Self: n.id, View: view, State: g.agreed, Apply: g.apply, Place: n.askLeader, Without: n.plan.Without,
		Loader: loaderFor(view, n), Planner: n.plan, Busy: func() bool { return false },
		FetchOn: func(ctx context.Context, id cluster.NodeID, r FetchRequest, to func([]byte) error) error {
			return n.plan.Do(ctx, plan.Step{Kind: placement.Fetch, Node: id, Name: r.Name, Digest: r.Digest, Manifest: r.From}, to)
		},
		RemoveOn: func(ctx context.Context, id cluster.NodeID, name string) error {
			return n.plan.Do(ctx, plan.Step{Kind: placement.Remove, Node: id, Name: name}, nil)
		},
		Files: n.files, OwnFolder: n.own, ModelsDir: map[bool]string{true: n.folder}[n.own], Engine: n, EngineModels: func() ([]cluster.Model, bool) { g.mu.Lock(); defer g.mu.Unlock(); return n.held, !n.noOllama },
		Refresh: n.refresh, RefreshNode: g.seen, Changed: func() { n.changes.Add(1) }, Peers: caller, Mesh: in, Upstream: n.http,
		Network: g.host, CatchUp: g.catchUp,
	})
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	m.RegisterPeers(mux)
	n.plan.RegisterPeers(mux)
	server := &http.Server{Handler: mux}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var work sync.WaitGroup
	work.Go(func() {
		if err := m.Run(ctx); err != nil && !errors.Is(err, net.ErrClosed) { // killed
			t.Error(n.id, err)
		}
	})
	work.Go(func() { _ = server.Serve(peering) })
	g.mu.Lock()
	n.Models, n.dead, n.leads = m, false, false
	g.members[n.id] = n
	g.mu.Unlock()
	until(t, "that the node runs", n.runs)
	n.stop = sync.OnceFunc(func() {
		g.mu.Lock()
		n.dead = true
		g.mu.Unlock()
		_ = in.Close()
		cancel()
		_ = server.Close()
		work.Wait()
		if err := m.Close(); err != nil {
			t.Error(n.id, err)
		}
		n.engine.CloseClientConnections()
		n.engine.Close()
	})
	t.Cleanup(func() { n.stop() })
}

// askLeader has the leader place a model.
func (n *member) askLeader(ctx context.Context, request cluster.PlaceRequest) (cluster.Placed, error) {
	n.g.mu.Lock()
	refusal, starting := n.g.refusal, n.g.refuses > 0
	n.g.refuses--
	n.g.mu.Unlock()
	if starting {
		return cluster.Placed{}, &placement.NoRoomError{Model: request.Place.Model}
	}
	if refusal != nil && len(n.g.view(n.id).Replicas(request.Place.Model)) == 0 {
		return cluster.Placed{}, refusal
	}
	return n.plan.Place(ctx, request)
}

// do carries out a step of the plan.
func (n *member) do(ctx context.Context, s plan.Step, to func([]byte) error) error {
	switch s.Kind {
	case placement.Fetch:
		return n.FetchOn(ctx, s.Node, FetchRequest{Name: s.Name, Digest: s.Digest, From: s.Manifest, Version: s.Version}, to)
	case placement.Remove:
		return n.RemoveOn(ctx, s.Node, s.Name, s.Digest)
	default:
		return n.LoadOn(ctx, s.Node, s.Name)
	}
}

// Placed reports whether the cluster manages a replica that the engine has.
func (n *member) Placed(of cluster.Model) bool {
	_, is := n.owners.ReplicaOf(of)
	return is
}

// runs reports whether the node does what it is asked.
func (n *member) runs() bool {
	n.life.mu.Lock()
	defer n.life.mu.Unlock()
	return n.life.ctx != nil
}

// losing are the other nodes, some of whose responses are lost.
type losing struct {
	http.RoundTripper
	loses *atomic.Int32
}

func (l losing) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(r)
	if err != nil || l.loses.Add(-1) < 0 {
		return resp, err
	}
	return nil, errors.Join(errors.New("the connection broke"), resp.Body.Close())
}

// heldBack is the transport of an engine whose downloads wait until a channel is closed.
type heldBack struct {
	http.RoundTripper
	until <-chan struct{}
}

func (h heldBack) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.Contains(r.URL.Path, "/blobs/") {
		select {
		case <-h.until:
		case <-r.Context().Done():
		}
	}
	return h.RoundTripper.RoundTrip(r)
}

// lead makes a node the leader.
func (g *group) lead(n *member) {
	g.mu.Lock()
	g.leader, g.idle = n.id, false
	g.mu.Unlock()
	n.runPlan()
}

// grants makes a node a leader that does what it is asked, and nothing by itself.
func (g *group) grants(id cluster.NodeID) {
	g.mu.Lock()
	g.leader, g.idle = id, true
	n := g.members[id]
	g.mu.Unlock()
	if n != nil {
		n.runPlan()
	}
}

// runPlan runs the node's part as the leader, until it stops.
func (n *member) runPlan() {
	if n.leads {
		return
	}
	n.leads = true
	ctx, cancel := context.WithCancel(context.WithoutCancel(n.g.t.Context()))
	done := make(chan error, 1)
	n.Lead()
	go func() { done <- n.plan.Lead(ctx) }()
	stop := n.stop
	n.stop = sync.OnceFunc(func() { cancel(); <-done; stop() })
}

func (g *group) agreed() *cluster.State {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state
}

func (g *group) catchUp(context.Context) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.cut {
		return cluster.ErrNoQuorum
	}
	return nil
}

func (g *group) apply(_ context.Context, c cluster.Command) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.cut {
		return cluster.ErrNoQuorum
	}
	c.ID, c.Since = cluster.NewCommandID(), g.state.Version
	next, err := g.state.Apply(c)
	if err == nil {
		g.state = next
	}
	return err
}

// markManaged does what Models.MarkOwnership does, which would ask for the group's lock.
func markManaged(node *cluster.Node, records map[string]owner.Replica, state *cluster.State) {
	for i, of := range node.Models {
		key := cluster.CanonicalModel(of.Name)
		record, desired := records[key], state.Models[key]
		isUntouched := record.Digest == of.Digest && record.Modified.Equal(of.ModifiedAt)
		outlives := desired.Deleted != nil && desired.Version <= record.Version
		node.Models[i].Placed = isUntouched && desired.Source != node.ID && !outlives
	}
}

// records returns each node's records of its managed replicas. Their lock comes before the group's.
func (g *group) records() map[cluster.NodeID]map[string]owner.Replica {
	owners := map[cluster.NodeID]*owner.Owners{}
	g.mu.Lock()
	for id, n := range g.members {
		owners[id] = n.owners
	}
	g.mu.Unlock()

	all := map[cluster.NodeID]map[string]owner.Replica{}
	for id, o := range owners {
		all[id] = o.All()
	}
	return all
}

func (g *group) view(self cluster.NodeID) *cluster.View {
	records := g.records()
	g.mu.Lock()
	defer g.mu.Unlock()
	var nodes []*cluster.Node
	for id, n := range g.members {
		node := &cluster.Node{
			ID: id, Name: string(id), Condition: cluster.Alive, State: cluster.Active, Boot: 1,
			Models: slices.Clone(n.held),
			Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady, Version: n.ollama},
		}
		node.DiskReserve = g.cfg.DiskReserveBytes
		node.Memory.Total, node.OS, node.Arch = n.memory, n.os, "arm64"
		if n.dead {
			node.Condition, node.Asleep = cluster.Dead, n.sleeps
		}
		for i := range node.Models {
			node.Models[i].Blob = cmp.Or(g.weights, node.Models[i].Blob)
		}
		markManaged(node, records[id], g.state)
		told := n.Published()
		node.Blobs, node.Fetches, node.Deletions = told.Blobs, told.Fetches, told.Deletions
		node.FailedFetches = told.FailedFetches
		node.DeferredDeletions = n.DeferredDeletions()
		nodes = append(nodes, node)
	}
	v := cluster.NewView(self, time.Now(), nodes)
	if !g.cut {
		v.Leader, v.Quorum = g.leader, !g.idle
	}
	v.SetDesired(g.state.Models)
	return v
}

// RoundTrip sends a request to the engine.
func (n *member) RoundTrip(r *http.Request) (*http.Response, error) {
	if n.readOnly.Load() && r.URL.Path == "/api/pull" {
		n.leavePartialFiles()
		body := strings.NewReader(`{"error":"open blobs: read-only file system"}`)
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)}, nil
	}

	at, err := url.Parse(n.engine.URL + r.URL.RequestURI())
	if err != nil {
		return nil, err
	}
	r = r.Clone(r.Context())
	r.URL, r.Host = at, at.Host
	resp, err := n.http.RoundTrip(r)
	if err == nil && n.hidden && at.Path == "/api/show" {
		data, err := io.ReadAll(resp.Body)
		if err = errors.Join(err, resp.Body.Close()); err != nil {
			return nil, err
		}
		data = bytes.ReplaceAll(data, []byte(filepath.ToSlash(n.folder)), []byte(filepath.VolumeName(n.folder)+"/nowhere"))
		resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(data)), int64(len(data))
	}
	return resp, err
}

// refresh reads what the engine holds.
func (n *member) refresh(ctx context.Context) {
	held, err := n.list(ctx)
	if err != nil {
		return // it is stopping
	}
	held = slices.DeleteFunc(held, func(m cluster.Model) bool {
		name, err := manifest.ParseName(m.Name)
		return err != nil || name.IsTemporary()
	})
	if n.parent != "" {
		for i := range held {
			held[i].Tags = fmt.Appendf(nil, `{"details":{"parent_model":%q}}`, n.parent)
		}
	}
	n.g.mu.Lock()
	defer n.g.mu.Unlock()
	n.held = held
}

// seen has a node tell what it holds now.
func (g *group) seen(ctx context.Context, id cluster.NodeID) {
	g.mu.Lock()
	n := g.members[id]
	g.mu.Unlock()
	if n != nil {
		n.refresh(ctx)
		n.Rescan()
	}
}

func (n *member) list(ctx context.Context) ([]cluster.Model, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "/api/tags", nil)
	if err != nil {
		return nil, err
	}
	resp, err := n.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var wire struct{ Models []cluster.Model }
	return wire.Models, json.NewDecoder(resp.Body).Decode(&wire)
}

// until waits for what other goroutines of this process bring about.
func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	ticker := time.NewTicker(2 * time.Millisecond)
	defer ticker.Stop()
	limit := time.After(time.Minute)
	for !ok() {
		select {
		case <-ticker.C:
		case <-limit:
			t.Fatal("not seen: ", what)
		}
	}
}

// some are bytes that are like no others.
func some(size int, seed byte) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // it never fails
	return b
}

// publish puts a model into the registry and returns its manifest.
func (g *group) publish(name string, blobs ...[]byte) manifest.Manifest {
	g.t.Helper()
	data, err := g.registry.Add(name, blobs...)
	if err != nil {
		g.t.Fatal(err)
	}
	m, err := manifest.Parse(data)
	if err != nil {
		g.t.Fatal(err)
	}
	return m
}

// has is an error unless the node's engine has the model whole under the name, and nothing else is left of its way.
func (n *member) has(name string, m manifest.Manifest) error {
	models, err := n.list(n.g.t.Context())
	if err != nil {
		return err
	}
	found := false
	for _, is := range models {
		if parsed, err := manifest.ParseName(is.Name); err != nil || parsed.IsTemporary() {
			return fmt.Errorf("%s: name %s is left", n.id, is.Name)
		}
		found = found || cluster.CanonicalModel(is.Name) == cluster.CanonicalModel(name) && is.Digest == m.Model
	}
	if !found {
		return fmt.Errorf("%s: no model %s of %s", n.id, name, m.Model)
	}
	for _, b := range m.Blobs {
		data, err := os.ReadFile(filepath.Join(n.folder, "blobs", "sha256-"+b.Digest))
		if err != nil {
			return err
		}
		if manifest.DigestOf(data) != b.Digest {
			return fmt.Errorf("%s: blob %s has other bytes", n.id, b.Digest)
		}
	}
	return n.tidy()
}

// hasSoon waits until the node has the model, and what the last readers of its way held is dropped.
func (n *member) hasSoon(name string, m manifest.Manifest) {
	n.g.t.Helper()
	var err error
	defer func() {
		if err != nil {
			n.g.t.Error(err)
		}
	}()
	until(n.g.t, "the model, and nothing else, on "+string(n.id), func() bool { err = n.has(name, m); return err == nil })
}

// tidy is an error if anything is in the spool.
func (n *member) tidy() error {
	files, err := os.ReadDir(filepath.Join(n.data, spoolDir, blobsDir))
	if err == nil && len(files) > 0 {
		err = fmt.Errorf("%s: %d files are left in the spool, the first is %s", n.id, len(files), files[0].Name())
	}
	return err
}

// pull pulls through a node, to so many replicas.
func (n *member) pull(name string, replicas cluster.Replicas) error {
	return n.Pull(n.g.t.Context(), Request{Name: name, Replicas: &replicas}, func([]byte) error { return nil })
}

// once is an error unless the registry sent each blob exactly once.
func (g *group) once(m manifest.Manifest) error {
	var errs []error
	for _, b := range m.Blobs {
		if sent := g.registry.Sent(b.Digest); sent != b.Size {
			errs = append(errs, fmt.Errorf("the registry sent %d bytes of a blob of %d", sent, b.Size))
		}
	}
	return errors.Join(errs...)
}

// log is what all nodes logged.
func (g *group) log() string {
	g.logs.Lock()
	defer g.logs.Unlock()
	return g.logged.String()
}

// write puts a model into the engine's folder.
func (n *member) write(name string, size int64, seed uint64) manifest.Manifest {
	n.g.t.Helper()
	if _, err := enginetest.WriteModel(n.folder, name, size, seed); err != nil {
		n.g.t.Fatal(err)
	}
	data, err := os.ReadFile(filepath.Join(n.folder, "manifests", manifest.DefaultHost, "library", name, "latest"))
	if err != nil {
		n.g.t.Fatal(err)
	}
	m, err := manifest.Parse(data)
	if err != nil {
		n.g.t.Fatal(err)
	}
	return m
}

// file puts a model of these blobs into the engine's folder, which has the registry's form.
func (n *member) file(name string, blobs ...[]byte) manifest.Manifest {
	n.g.t.Helper()
	data, err := registrytest.New(n.folder).Add(name, blobs...)
	if err != nil {
		n.g.t.Fatal(err)
	}
	m, err := manifest.Parse(data)
	if err != nil {
		n.g.t.Fatal(err)
	}
	return m
}

// flip changes a byte of a file.
func flip(t *testing.T, path string, at int64) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 1
	if _, err := f.WriteAt(b, at); err != nil {
		t.Fatal(err)
	}
}
