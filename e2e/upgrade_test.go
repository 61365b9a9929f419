package e2e

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestARollingUpgradeLosesNoResponse upgrades three nodes of previousRelease one by one. Meanwhile both releases continue
// each other's responses.
func TestARollingUpgradeLosesNoResponse(t *testing.T) {
	testenv.Tier(t, "releases", "ci")
	t.Parallel()
	u, a, b, c := newUpgrade(t, releaseProgram(t, previousRelease))
	u.underLoad(b, a, c)
	u.breakResponses(a, c, b) // an old node asks: from old to new
	u.breakResponses(a, b, c) // and from new to old
	u.underLoad(a, b, c)
	u.breakResponses(a, c, b) // a new node asks
	u.breakResponses(a, b, c)
	u.underLoad(c, a, b)
}

// newUpgrade starts three nodes with the program of previousRelease.
func newUpgrade(t *testing.T, program string) (u *upgrade, a, b, c *member) {
	const settings = "schedule: {policy: weighted}\nengine: {slots: 16}\n" + unfrozen
	a = tuned(t, "a", settings) // has no model, so each response comes from another node
	b = tuned(t, "b", settings, "-model", "m", "-slots", "16", "-token-gap", "10ms")
	c = tuned(t, "c", settings, "-model", "m", "-slots", "16", "-token-gap", "10ms")
	a.executable, b.executable, c.executable = program, program, program
	u = &upgrade{t: t, nodes: form(t, a, b, c), prompts: clienttest.Mixed(len(clienttest.Routes)*3, "m", 40)[len(clienttest.Routes):]}

	// The previous release does not know that a response on this route is "incomplete" at its limit, so these have none.
	for i, p := range u.prompts {
		if p.Path == "/v1/responses" {
			u.prompts[i].Body = strings.Replace(p.Body, `,"max_output_tokens":40`, "", 1)
		}
	}
	u.want = told(t, u.prompts)
	u.nodes.warm(t, "m", b, c)
	return u, a, b, c
}

// upgrade is a cluster that is being upgraded.
type upgrade struct {
	t       *testing.T
	nodes   testCluster
	prompts []prompt // first one stream on each route, then one whole response on each
	want    []reply
}

// underLoad upgrades a node as docs/upgrade.md says, while clients ask the other nodes without a pause.
func (u *upgrade) underLoad(m *member, asked ...*member) {
	if v := nodeOf(u.t, asked[0], m.name).Version; !strings.HasSuffix(v, previousRelease) {
		u.t.Fatalf("%s runs %q before its upgrade", m.name, v)
	}
	load, end := context.WithCancel(u.t.Context())
	var clients sync.WaitGroup
	var answered atomic.Int64
	defer clients.Wait()
	defer end()
	for i, p := range u.prompts {
		clients.Go(func() {
			for load.Err() == nil {
				u.check(i, p.Ask(u.t.Context(), loadClient, asked[i%len(asked)].url), "while "+m.name+" was upgraded")
				answered.Add(1)
			}
		})
	}
	moreResponses := func() {
		enough := answered.Load() + int64(len(u.prompts))
		eventually(u.t, "the clients get answers", func() bool { return answered.Load() >= enough })
	}
	moreResponses()
	u.drain(m)
	m.stop(u.t)
	m.executable = ""
	m.start(u.t)
	u.nodes.settled(u.t)
	u.undrain(m)
	moreResponses()
	if v := nodeOf(u.t, asked[0], m.name).Version; strings.HasSuffix(v, previousRelease) {
		u.t.Errorf("%s still runs the old program", m.name)
	}
	u.t.Logf("%d answers while %s was upgraded", answered.Load(), m.name)
}

// breakResponses kills a node in the middle of its streams, which the other node must continue.
func (u *upgrade) breakResponses(entry, from, to *member) {
	streams := u.prompts[:len(clienttest.Routes)]
	_, before := resumes(u.t, entry)
	u.drain(to)
	fault(u.t, from, `{"kind":"freeze","after":15}`) // so that no response ends before the kill
	wait := askAll(u.t.Context(), entry.url, streams)
	begun(u.t, entry, streams, 5)
	u.undrain(to)
	from.kill()
	for i, got := range wait() {
		u.check(i, got, "from "+from.name+" to "+to.name)
		if got.Node != from.name {
			u.t.Errorf("%s began on %q, not on %s", streams[i].Path, got.Node, from.name)
		}
	}
	if _, now := resumes(u.t, entry); now-before != len(streams) {
		u.t.Errorf("%s continued %d of %d answers of %s", to.name, now-before, len(streams), from.name)
	}
	fault(u.t, from, `{"kind":"none"}`)
	back(u.t, u.nodes, from)
}

func (u *upgrade) check(i int, got reply, when string) {
	if why := got.Incomplete() + got.Differs(&u.want[i]); why != "" {
		u.t.Errorf("%s, %s: %s", u.prompts[i].Path, when, why)
	}
}

func (u *upgrade) drain(m *member)   { u.change(m, "drain", cluster.Drained) }
func (u *upgrade) undrain(m *member) { u.change(m, "undrain", cluster.Active) }

// change runs today's command at a node of either release, and waits until all nodes see its effect.
func (u *upgrade) change(m *member, command string, state cluster.ServiceState) {
	u.t.Helper()
	if text, code := run(u.t, command, m.name, "--api", m.url); code != 0 {
		u.t.Fatalf("%s %s: %d %s", command, m.name, code, text)
	}
	eventually(u.t, "all see that "+m.name+" is "+string(state), func() bool {
		return !slices.ContainsFunc(u.nodes, func(at *member) bool { return nodeOf(u.t, at, m.name).State != state })
	})
}
