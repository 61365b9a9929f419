package node

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAClusterThatNeverHadASecondMemberJoinsAnother(t *testing.T) {
	a := open(t, "a", "")
	dir := t.TempDir()
	b, stopB := openIn(t, dir, "b", "") // somebody tried it alone first
	old := newToken(t, b, time.Hour)
	until(t, "its model", func() bool { return len(b.View().Replicas("b")) == 1 })
	if _, err := b.placeModel(t.Context(), "b", api.Placement{}); err != nil {
		t.Fatal(err)
	}
	stopB()
	before := filepath.Join(t.TempDir(), "raft")
	if err := os.CopyFS(before, os.DirFS(b.raftDir())); err != nil {
		t.Fatal(err)
	}
	joined := func(n *Node) {
		t.Helper()
		until(t, "both members", func() bool { return len(n.View().Nodes) == 2 && len(a.View().Replicas("b")) == 1 })
		state := n.member.State()
		if _, there := state.Tokens[old.ID]; there || state.ClusterID != a.member.State().ClusterID || len(state.Models) != 0 {
			t.Errorf("something of the old cluster is agreed in the new one: %+v", state)
		}
	}
	token := newToken(t, a, time.Hour).Text()
	b, stopB = openIn(t, dir, "b", token)
	joined(b)
	stopB()

	// It died after it had written down its new cluster, and before it forgot the old one.
	if err := errors.Join(os.RemoveAll(b.raftDir()), os.CopyFS(b.raftDir(), os.DirFS(before))); err != nil {
		t.Fatal(err)
	}
	b, _ = openIn(t, dir, "b", token)
	joined(b)

	c := open(t, "c", "") // it joins while it runs
	newToken(t, c, time.Hour)
	if err := c.member.Join(t.Context(), token); err != nil {
		t.Fatal(err)
	}
	until(t, "three members", func() bool { return len(c.View().Nodes) == 3 && len(a.View().Nodes) == 3 })
	if err := c.member.Join(t.Context(), newToken(t, open(t, "d", ""), time.Hour).Text()); !errors.Is(err, cluster.ErrNotAlone) {
		t.Errorf("a member of three leaves the others: %v", err)
	}
}

func TestAClusterOfOneStaysAsItWasWhenItCannotJoin(t *testing.T) {
	a := open(t, "a", "")
	gone, stopGone := openIn(t, t.TempDir(), "gone", "")
	unreachable := newToken(t, gone, time.Hour)
	stopGone()
	dir := t.TempDir()
	b, stopB := openIn(t, dir, "b", "")
	was := newToken(t, b, time.Hour)
	stopB()
	wrong, expired := newToken(t, a, time.Hour), newToken(t, a, time.Millisecond)
	wrong.Secret = []byte("another secret of the same size.")
	for name, c := range map[string]struct {
		token cluster.JoinToken
		says  string
	}{
		"wrong":       {wrong, "`ollamamax token create`"},
		"expired":     {expired, "`ollamamax token create`"},
		"unreachable": {unreachable, "start OllamaMax there"},
	} {
		n, err := Open(t.Context(), testConfig(dir, "b", c.token.Text()), "test", slog.New(slog.DiscardHandler))
		if err == nil {
			t.Fatalf("%s: it joined cluster %s", name, n.member.State().ClusterID)
		}
		if !strings.Contains(err.Error(), c.says) || !strings.Contains(err.Error(), "start it without --join") {
			t.Errorf("%s: nobody says what to do: %v", name, err)
		}
	}
	b, _ = openIn(t, dir, "b", "")
	if _, there := b.member.State().Tokens[was.ID]; !there || len(a.member.State().Members) != 1 {
		t.Errorf("the cluster of one has changed: %+v", b.member.State())
	}
}

// output is what a node logs.
type output struct {
	mu   sync.Mutex
	text strings.Builder
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(b)
}

func (o *output) says(text string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return strings.Contains(o.text.String(), text)
}

func TestAMachineGetsTheNameOfOneThatWasRemoved(t *testing.T) {
	a := open(t, "a", "")
	token := newToken(t, a, time.Hour).Text()
	first, stopFirst := openIn(t, t.TempDir(), "mini", token)
	dir, said := t.TempDir(), &output{}
	called := func(n *Node, name string) {
		t.Helper()
		until(t, name, func() bool { return n.View().SelfNode().Name == name && a.View().Node(n.id).Name == name })
	}
	called(first, "mini")
	second, stopSecond := openWith(t, testConfig(dir, "mini", token), slog.NewTextHandler(said, nil))
	called(second, "mini-2")
	until(t, "how to get the name", func() bool {
		return said.says("another node is already named mini.") && said.says("ollamamax remove mini")
	})
	untilAllVote(t, a, first, second)
	stopFirst()
	if err := a.member.Apply(t.Context(), cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: first.id, Why: "it is gone"}}); err != nil {
		t.Fatal(err)
	}
	stopSecond() // only now: a alone is no majority of three
	again, _ := openIn(t, dir, "mini", "")
	called(again, "mini")
}

func TestARemovedMachineDoesNotComeBackWithTheTokenInItsStartScript(t *testing.T) {
	a, dir := open(t, "a", ""), t.TempDir()
	first := newToken(t, a, time.Hour).Text()
	b, stop := openIn(t, dir, "b", first)
	until(t, "b", func() bool { return len(b.member.State().Members) == 2 })
	if err := a.member.Apply(t.Context(), cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: b.id, Why: "by ann"}}); err != nil {
		t.Fatal(err)
	}
	until(t, "that b hears of it", func() bool { return b.member.Removed() != "" })
	stop()
	b, stop = openIn(t, dir, "b", first)
	if b.member.Removed() == "" || len(a.member.State().Members) != 1 {
		t.Error("a removed machine is a member again, and nobody has invited it")
	}
	stop()
	openIn(t, dir, "b", newToken(t, a, time.Hour).Text())
	if len(a.member.State().Members) != 2 {
		t.Error("a new token is not enough to join again")
	}
}
