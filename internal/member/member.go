// Package member manages this node's membership. It founds, joins and leaves a cluster, runs Raft, resolves forks of the replicated
// State, hands the leadership over, and waits for other nodes to catch up after a user's command.
//
// It knows nothing of engines, models or requests, and a node serves requests whatever happens here. It never deletes a State, but only
// sets it aside. After a crash the node is in its old cluster or in its new one, never in both.
//
// A node calls Open, Attach, FindCluster and Run, in this order. Start reading there.
package member

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/member/admission"
	"github.com/ollamamax/ollamamax/internal/member/join"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/view"
)

// Config has the settings of a Member.
type Config struct {
	DataDir string
	Name    string // of this machine
	Token   string // the join token that the node was started with; may be ""
	Voters  int    // the maximum number of voters

	NameIsSet bool // Name comes from a file or a flag, and not from the host

	Secret   join.Secret // lets machines in without a token; may be ""
	Founders []string    // the names of the machines that begin such a cluster
}

// Deps is what a Member needs of the rest of its node. Open uses only Log.
type Deps struct {
	Log  *slog.Logger
	View func() *cluster.View
	// Network is used to reach other nodes before the mesh is attached; nil means netx.System.
	Network netx.Network
	// Changed asks for a new View, and never blocks.
	Changed func()
	// Publish makes a new View at once.
	Publish func()
	// Stamps says how new each node's entry is, including this node's. An entry is what a node reports about itself.
	Stamps func() map[cluster.NodeID]view.Stamp
	// FetchEntry fetches the newest entry of another node, and puts it into the View.
	FetchEntry func(context.Context, cluster.NodeID) error
	// DiscoverByDNS connects to the nodes that DNS names, members or not.
	DiscoverByDNS func(context.Context) ([]cluster.NodeID, error)
	// Waiting is told what FindCluster waits for, on the goroutine of that call.
	Waiting func(reason string)
	// Healthy and Presence are those of consensus.Deps.
	Healthy  func(cluster.NodeID) bool
	Presence func(cluster.NodeID) consensus.Presence
	// Lead does the work of the leader until its context ends.
	Lead func(context.Context) error
	// MembersChanged is called when the result of Members has changed.
	MembersChanged func()
	// Audit records a change of the members that a newcomer has caused.
	Audit func(api.AuditEntry)
	// Forget drops what is known of a node that was removed. It returns false if nothing was known.
	Forget func(cluster.NodeID) bool
	// Disown marks the replicas that the cluster has placed here as added by a user, so that no other cluster removes them.
	Disown func() error
}

// Member is this node as a member of a cluster. It is safe for concurrent use.
type Member struct {
	cfg  Config
	deps Deps
	log  *slog.Logger

	// Set by Attach.
	id        cluster.NodeID
	host      *mesh.Host
	peers     peercall.Caller
	newcomers net.Listener

	file      *membershipFile
	lastToken string                              // id of the join token that membership.json had before this start
	consensus atomic.Pointer[consensus.Consensus] // nil while Raft is not open
	admission *admission.Gate
	strangers strangers
	seenKeys  seenKeys // after Open, only keepRevoked uses it
	expected  sync.Map // the api.AuditEntry of each newcomer that is being admitted, by its id

	refused      chan cluster.NodeID              // members that do not know this node
	moves        chan moveRequest                 // requests to join another cluster
	branches     chan struct{}                    // has a value when this node's State has diverged from the cluster's
	removals     chan struct{}                    // has a value when this node is to found its own cluster
	isRemoved    atomic.Bool                      // it is no longer in one cluster, and has yet to found its own: see leaving.go
	settings     atomic.Pointer[cluster.Settings] // those that applied to this node when it last was a member
	ownRemovals  atomic.Int32                     // the running commands that remove this node
	admitting    sync.RWMutex                     // read-locked while a newcomer is admitted, locked while this node changes to another cluster
	naming       sync.Mutex                       // held while this node proposes a name for itself
	announced    atomic.Bool                      // this node's addresses are committed, or being announced
	withoutState atomic.Bool                      // it started as a member, but with an empty State: see lost_state.go
	handlers     sync.WaitGroup                   // short work that must end before Run returns
}

// Open reads the membership of a data directory. It refuses a copy of a node that is running. A removed node that has a new token joins
// again here, and gets another identity. So load the identity after Open.
func Open(ctx context.Context, cfg Config, deps Deps) (*Member, error) {
	file, err := loadMembership(cfg.DataDir)
	if err != nil {
		return nil, err
	}

	m := &Member{
		cfg:       cfg,
		deps:      deps,
		log:       deps.Log,
		file:      file,
		lastToken: file.read().Token,
		moves:     make(chan moveRequest),
		branches:  make(chan struct{}, 1),
		removals:  make(chan struct{}, 1),
		refused:   make(chan cluster.NodeID, 1),
		strangers: strangers{seen: map[cluster.NodeID]api.Stranger{}},
	}
	m.admission = m.newAdmission()
	m.loadSeenKeys()

	if err := m.checkCopy(ctx); err != nil {
		return nil, err
	}
	// If the disk is full, the next start tries again.
	if err := m.dropOutdatedName(); err != nil && !atomicfile.DiskFull(err) {
		return nil, err
	}
	if err := m.rejoinAfterRemoval(ctx); err != nil {
		return nil, err
	}
	m.isRemoved.Store(file.read().awaitsOwnCluster())
	return m, nil
}

// Attach connects the Member to the mesh. It is separate from Open, because the host needs Admit.
func (m *Member) Attach(host *mesh.Host, peers peercall.Caller) (err error) {
	m.id = host.ID()
	m.host = host
	m.peers = peers
	for id, addrs := range m.file.read().Addrs {
		host.AddAddrs(id, addrs)
	}

	m.newcomers, err = host.ListenOpen(join.Protocol)
	return err
}

// FindCluster founds, joins or returns to a cluster, and records where the node runs. It reports whether the node has joined at this start.
func (m *Member) FindCluster(ctx context.Context) (joined bool, err error) {
	if err := m.enterCluster(ctx); err != nil {
		return false, err
	}
	if err := m.openPortIfExpected(); err != nil {
		return false, err
	}

	if err := m.saveHome(); err != nil {
		return false, err
	}
	return m.file.read().Token != m.lastToken, nil
}

// saveHome records where the node runs. If the disk is full, the next start tries again.
func (m *Member) saveHome() error {
	here := &home{Place: placeOf(m.cfg.DataDir), Addrs: m.Addrs()}
	if err := m.file.change(func(k *membership) { k.Home = here }); err != nil && !atomicfile.DiskFull(err) {
		return err
	}
	return nil
}

// Run runs Raft until ctx ends. Call HandOver before that.
func (m *Member) Run(ctx context.Context) error {
	defer m.handlers.Wait()

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return m.runConsensus(ctx) })
	for _, run := range []func(context.Context){m.admission.Run, m.keepReachingAll, m.keepSaving} {
		group.Go(func() error {
			run(ctx)
			return nil
		})
	}
	return group.Wait()
}

// Close closes the Raft state.
func (m *Member) Close() error {
	if c := m.consensus.Swap(nil); c != nil {
		return c.Close()
	}
	return nil
}

// Incarnation returns the greatest incarnation of the cluster that this node has heard of. Each recovery begins a greater one.
func (m *Member) Incarnation() uint64 { return m.file.read().Incarnation }

// Members returns the nodes with which this one stays in touch. A removed node has none.
func (m *Member) Members() []cluster.NodeID {
	if m.isRemoved.Load() {
		return nil
	}

	state := m.State()
	if !state.Founded() {
		// The node has joined but has no State yet, so it relies on the members that it was told of.
		return slices.Collect(maps.Keys(m.file.read().Addrs))
	}
	return slices.Collect(maps.Keys(state.Members))
}

func (m *Member) raftDir() string { return filepath.Join(m.cfg.DataDir, RaftFolder) }
