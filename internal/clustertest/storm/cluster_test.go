package storm_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

const (
	plainModel     = "plain"
	thinkingModel  = "thinker"
	embeddingModel = "embedder"
	remoteModel    = "remote" // only the fallback provider has it
)

// member is a node of the storm's cluster.
type member struct {
	*clustertest.Node
	nodePlan
	index  int
	folder string // of its Ollama's models; "" if they have no files

	// These are guarded by storm.mu.
	life      context.Context // ends when the node dies; nil while it takes no requests
	die       context.CancelCauseFunc
	forgotten time.Time // what it has booked until then may be lost
	out       bool      // it has not joined yet, or was removed
}

var errEntryDied = errors.New("the entry node died")

// startCluster starts the founding nodes, and prepares the machines of those that join later.
func (s *storm) startCluster() {
	s.cluster.Net.SetDefaultLink(memnet.Link{Latency: s.plan.latency})
	s.describeModels()
	if s.plan.provider != nil {
		s.provider = enginetest.New(s.engineConfig(providerEngine, s.modelsNamed(plainModel, remoteModel)))
		s.cluster.Serve(s.cluster.Net.AddHost("provider.test"), ":80", s.watch(providerIndex, s.provider))
	}
	for i, n := range s.plan.nodes {
		m := &member{nodePlan: n, index: i, out: n.joinsLater}
		s.members = append(s.members, m)
		m.Node = s.cluster.New(s.cluster.SeededIdentity(s.plan.seed), func(setup *clustertest.Setup) { s.setUp(m, setup) })
		if s.plan.warm {
			s.loadModels(m)
		}
		if !n.joinsLater {
			m.Start()
			s.admitClients(m)
		}
	}
	s.awaitHealth("the cluster has started")
}

// describeModels fixes the models. Each has one digest, so that all kinds of engines generate the same text.
func (s *storm) describeModels() {
	s.models = []enginetest.Model{
		{Name: plainModel, Tools: true},
		{Name: thinkingModel, Tools: true, Thinking: true},
		{Name: embeddingModel, Embedding: true},
		{Name: remoteModel, Tools: true},
	}
	s.registry = s.cluster.Registry()
	for i, m := range s.models {
		s.models[i].Digest = s.writeModel(s.registry.Dir, m.Name)
	}
}

func (s *storm) writeModel(folder, name string) (digest string) {
	var seed uint64
	for _, c := range name {
		seed = 31*seed + uint64(c)
	}
	digest, err := enginetest.WriteModel(folder, name, 20<<10, seed)
	if err != nil {
		s.t.Fatal(err)
	}
	return digest
}

func (s *storm) modelsNamed(names ...string) []enginetest.Model {
	return slices.DeleteFunc(slices.Clone(s.models), func(m enginetest.Model) bool { return !slices.Contains(names, m.Name) })
}

// models returns the names of the models that an engine has for the clients.
func (e enginePlan) models() []string {
	if e.kind == enginetest.KindLlamaServer {
		return []string{plainModel}
	}
	return []string{plainModel, thinkingModel, embeddingModel}
}

var providerEngine = enginePlan{kind: enginetest.KindOpenAI, slots: 32, tokenGap: 60 * time.Millisecond}

func (s *storm) engineConfig(e enginePlan, models []enginetest.Model) enginetest.Config {
	return enginetest.Config{
		Kind: e.kind, Models: models, Slots: e.slots, Queue: e.queue,
		Prefill: e.prefill, FirstToken: e.tokenGap, TokenGap: e.tokenGap, LoadTime: e.loadTime,
		Length: s.plan.model.length, ContinuesJSON: s.plan.model.continuesJSON, Sampling: true,
		ClosesAssistant: s.plan.model.closedTemplate && e.kind == enginetest.KindOllama,
		StreamsCalls:    e.kind != enginetest.KindOllama,
	}
}

var configuredKinds = map[enginetest.Kind]cluster.EngineKind{
	enginetest.KindOllama: cluster.Ollama, enginetest.KindOpenAI: cluster.OpenAI, enginetest.KindLlamaServer: cluster.LlamaServer,
}

func (s *storm) setUp(m *member, setup *clustertest.Setup) {
	setup.Engine = s.engineConfig(m.enginePlan, s.modelsNamed(m.models()...))
	setup.WrapEngine = func(h http.Handler) http.Handler { return s.watch(m.index, h) }
	cfg := &setup.Config
	cfg.Access.Mode = config.AccessRequired
	cfg.Engine.Kind = configuredKinds[m.kind]
	if m.knowsSlots {
		cfg.Engine.Slots = m.slots
	}
	cfg.Gateway.Resume.DrainGrace = s.plan.drainGrace
	if p := s.plan.provider; p != nil && p.node == m.index {
		cfg.Engines = []engine.Other{{Name: "provider", URL: "http://provider.test", Fallback: true, DailyTokens: 1e9, MaxWait: p.maxWait}}
	}
	if s.plan.gpus {
		s.setUpGPU(m, setup)
	}
	if !s.plan.files {
		return
	}
	cfg.Models.Mirror, cfg.Models.RepairAfter = s.registry.URL, 10*time.Second
	if m.kind == enginetest.KindOllama {
		m.folder = s.t.TempDir()
		setup.Engine.Folder = m.folder
		for _, name := range m.ownModels() {
			s.writeModel(m.folder, name)
		}
	}
}

// ownModels returns the models that a user has added to the node's Ollama. The cluster must never delete them.
func (m *member) ownModels() []string {
	own := append(m.models(), "only-on-"+m.name)
	if m.index == 1 {
		own = append(own, pulledModels[0])
	}
	return own
}

// loadModels has an engine load its models, as a user would without the cluster.
func (s *storm) loadModels(m *member) {
	for _, name := range m.models() {
		if m.kind == enginetest.KindOllama {
			askDirectly(m.Engine, http.MethodPost, generateRoute, fmt.Sprintf(`{"model":%q,"keep_alive":"1h"}`, name))
		}
	}
}

// admitClients lets the clients and the operator use a node that has started.
func (s *storm) admitClients(m *member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.life, m.die = context.WithCancelCause(s.t.Context())
	m.out = false
}

// turnClientsAway keeps new requests from a node. It returns a function that ends the running ones.
func (s *storm) turnClientsAway(m *member) (die func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.life = nil
	cancel := m.die
	return func() { cancel(errEntryDied) }
}

// inCluster returns the nodes that should be members now.
func (s *storm) inCluster() []*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m.out })
}

// entry returns the first node from a number on that takes requests, and a context that ends with its life. It is nil if none does.
func (s *storm) entry(from int) (*member, context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.members {
		if m := s.members[(from+i)%len(s.members)]; m.life != nil {
			return m, m.life
		}
	}
	return nil, nil
}

// awaitHealth waits until the cluster has converged, and ends the test if it does not.
func (s *storm) awaitHealth(when string) {
	if err := eventually(2*time.Minute, s.health); err != nil {
		s.t.Fatalf("two minutes after %s: %v", when, err)
	}
}

// health returns nil if all members have the same leader, and see that all engines serve their models.
func (s *storm) health() error {
	members := s.inCluster()
	leader := members[0].View().Leader
	for _, viewer := range members {
		v := viewer.View()
		switch {
		case !v.Quorum || v.Leader != leader || v.Node(leader) == nil:
			return fmt.Errorf("%s has the leader %q (quorum: %v), and %s has %q", viewer.name, v.Leader, v.Quorum, members[0].name, leader)
		case len(v.Nodes) != len(members):
			return fmt.Errorf("%s knows %d nodes, not %d", viewer.name, len(v.Nodes), len(members))
		}
		for _, m := range members {
			if err := s.healthIn(v, m); err != nil {
				return fmt.Errorf("%s sees that %s %w", viewer.name, m.name, err)
			}
		}
	}
	return nil
}

func (s *storm) healthIn(v *cluster.View, m *member) error {
	n := v.Find(m.name)
	switch {
	case n == nil:
		return errors.New("is no member")
	case n.Condition != cluster.Alive || n.State != cluster.Active:
		return fmt.Errorf("is %s and %s: %s", n.Condition, n.State, n.Why)
	case !n.Serves() || n.Engine.Condition != cluster.EngineReady:
		return fmt.Errorf("does not serve: %s %+v", n.Unavailable, n.Engine)
	}
	for _, name := range m.models() {
		if _, has := n.Main().Model(cluster.CanonicalModel(name)); !has {
			return errors.New("lacks the model " + name)
		}
	}
	if p := s.plan.provider; p != nil && p.node == m.index {
		offers := v.InFallbacks(cluster.CanonicalModel(remoteModel))
		if len(offers) == 0 || !offers[0].Serves() {
			return errors.New("has no working fallback provider")
		}
	}
	return nil
}

// eventually returns nil as soon as a check does, or else the check's last error.
func eventually(within time.Duration, check func() error) error {
	pause := 100 * time.Millisecond
	for end := time.Now().Add(within); ; pause = min(2*pause, time.Second) {
		err := check()
		if err == nil || time.Now().After(end) {
			return err
		}
		time.Sleep(pause)
	}
}
