package member

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/member/join"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// The tests of this package run members without the rest of a node. Package node tests them together with heartbeats and engines.

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// start runs a Member on loopback, and returns what stops it. Its View shows every member alive, and changed by the tells.
func start(t *testing.T, dir, token string, tells ...func(*cluster.Node)) (*Member, func()) {
	t.Helper()
	var m *Member
	nothing := func() {}
	m, err := Open(t.Context(), Config{DataDir: dir, Name: "machine", Token: token, Voters: 3}, Deps{
		Waiting: func(string) {},
		Log:     slog.New(slog.DiscardHandler), Changed: nothing, Publish: nothing, MembersChanged: nothing,
		View: func() *cluster.View {
			var nodes []*cluster.Node
			for _, member := range m.State().Sorted() {
				node := &cluster.Node{ID: member.ID, Name: member.Name, Condition: cluster.Alive, P2PAddrs: member.Addrs}
				node.Version = "test"
				node.StateFormat = cluster.StateFormat
				for _, tell := range tells {
					tell(node)
				}
				nodes = append(nodes, node)
			}
			return cluster.NewView(m.id, time.Now(), nodes)
		},
		Healthy: func(cluster.NodeID) bool { return true },
		Lead:    func(ctx context.Context) error { <-ctx.Done(); return nil },
		Audit:   func(api.AuditEntry) {},
		Disown:  func() error { return nil },
	})
	must(t, err)
	key, err := mesh.LoadIdentity(filepath.Join(dir, IdentityFile))
	must(t, err)
	host, err := mesh.Open(mesh.Config{Listen: []string{"/ip4/127.0.0.1/tcp/0"}}, key, nil, mesh.Deps{Admit: m.Admit})
	must(t, err)
	transport := peercall.NewTransport(host.Dial)
	must(t, m.Attach(host, peercall.Caller{Transport: transport, Name: func(id cluster.NodeID) string { return string(id) }}))
	listener, err := host.Listen(peercall.Protocol)
	must(t, err)
	_, err = m.FindCluster(t.Context())
	must(t, err)

	mux := http.NewServeMux()
	m.RegisterPeers(mux)
	server := &http.Server{Handler: mux}
	ctx, cancel := context.WithCancel(t.Context())
	var running errgroup.Group
	running.Go(func() error { _ = server.Serve(listener); return nil }) // it ends with an error when it is closed
	running.Go(func() error { return m.Run(ctx) })
	running.Go(func() error { return m.ServeNewcomers(ctx) })
	stop := sync.OnceFunc(func() {
		cancel()
		transport.CloseIdleConnections()
		if err := errors.Join(server.Close(), running.Wait(), m.Close(), host.Close()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return m, stop
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// until waits for a condition, for at most a minute.
func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); <-time.After(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}

func newToken(t *testing.T, m *Member) string {
	t.Helper()
	addrs, err := m.TokenAddrs(t.Context())
	must(t, err)
	token, command, err := cluster.NewToken(time.Now(), time.Hour, 1, m.State().ClusterID, addrs)
	must(t, err)
	must(t, m.Apply(t.Context(), command))
	return token.Text()
}

// place commits the desired state of a model.
func place(t *testing.T, m *Member, name string) {
	t.Helper()
	digest := strings.Repeat("a", 64)
	must(t, m.Apply(t.Context(), cluster.Command{At: time.Now(), Place: &cluster.Place{Model: name, Digest: &digest}}))
}

func wants(m *Member, name string) bool {
	_, ok := m.State().DesiredModel(name)
	return ok
}

func TestANewcomersNonsenseIsRefused(t *testing.T) {
	m, _ := start(t, t.TempDir(), "")
	before := m.State().Version
	for _, text := range []string{"", "{", "null", strings.Repeat("[", 1<<16), "\x00\xff"} {
		r := join.Request{TokenID: text, Secret: []byte(text), Name: text, Addrs: []string{text}, StateFormat: cluster.StateFormat}
		if _, err := m.handleJoin(t.Context(), "somebody", r); err == nil {
			t.Errorf("%.10q was let in", text)
		}
	}
	if state := m.State(); state.Version != before {
		t.Errorf("nonsense changed what is agreed: %+v", state.Members)
	}
}

func TestANewcomerOlderThanThePreviousReleaseIsToldToUpgradeEveryNode(t *testing.T) {
	m, _ := start(t, t.TempDir(), "")
	joins := func(id cluster.NodeID, format int) error {
		token, err := cluster.ParseToken(newToken(t, m))
		must(t, err)
		_, err = m.handleJoin(t.Context(), id, join.Request{TokenID: token.ID, Secret: token.Secret, Name: string(id), StateFormat: format})
		return err
	}

	for _, format := range []int{0, cluster.OldestPeerFormat - 1} {
		if err := joins("old", format); !errors.Is(err, cluster.ErrNotAllowed) || !strings.Contains(err.Error(), "upgrade every node") {
			t.Errorf("format %d: got %v, want a refusal that says to upgrade every node", format, err)
		}
	}
	must(t, joins("previous", cluster.OldestPeerFormat))
}

func TestAMemberOlderThanThePreviousReleaseIsRefusedUntilItsUpgrade(t *testing.T) {
	var isOld atomic.Bool
	m, _ := start(t, t.TempDir(), "", func(n *cluster.Node) {
		if n.ID == "attic" && isOld.Load() {
			n.Cause = cluster.CauseOldRelease
		}
	})
	token, err := cluster.ParseToken(newToken(t, m))
	must(t, err)
	request := join.Request{TokenID: token.ID, Secret: token.Secret, Name: "attic", StateFormat: cluster.StateFormat}
	_, err = m.handleJoin(t.Context(), "attic", request)
	must(t, err)

	isOld.Store(true)
	if err := m.Admit("attic"); err == nil || !strings.Contains(err.Error(), "upgrade every node") {
		t.Errorf("got %v, want a refusal that says to upgrade every node", err)
	}
	isOld.Store(false)
	must(t, m.Admit("attic"))
}
