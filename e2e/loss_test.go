package e2e

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/health"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// loseUnderLoad kills a node under load. If the others notice the death late, the machine may have paused. So it tries twice more: one late
// notice in three tries is allowed.
func loseUnderLoad(t *testing.T, c testCluster, victim func() *member, rate int, model string, tokens int) {
	t.Helper()
	limit := 2 * time.Second
	if c[0].quic { // a killed process is only silent: no kernel says that it is gone
		limit = health.DeadAfter + 3*time.Second
	}
	lose := func() time.Duration {
		return loseOneUnderLoad(t, c, victim(), &load{rate: rate, model: model, tokens: tokens})
	}
	if noticed := lose(); noticed <= limit || !quiet {
		return
	}
	for range 2 {
		if noticed := lose(); noticed > limit {
			t.Errorf("dead in every view only after %v", noticed)
		}
	}
}

// loseOneUnderLoad sends load to the other nodes, kills one node, and starts it again. It returns how long the others took to notice.
func loseOneUnderLoad(t *testing.T, c testCluster, victim *member, l *load) (noticed time.Duration) {
	t.Helper()
	var rest testCluster
	for _, m := range c {
		if m != victim {
			rest = append(rest, m)
			l.targets = append(l.targets, m.url)
		}
	}
	l.begin()
	time.Sleep(2 * time.Second)
	victim.crash(t)
	died := time.Now()
	for _, m := range rest {
		eventually(t, m.name+" sees "+victim.name+" dead", func() bool { return condition(t, m, victim.name) == cluster.Dead })
	}
	noticed = time.Since(died)
	eventually(t, "the rest can agree", func() bool {
		s, ok := status(t, rest[0])
		return ok && s.Quorum && s.Leader != victim.name && s.Leader != ""
	})
	agreed := time.Since(died)
	time.Sleep(time.Second)
	victim.start(t)
	back := time.Now()
	victim.up(t)
	c.settled(t)
	t.Logf("dead in every view after %v; a leader and quorum after %v; restarted and settled in %v",
		noticed.Round(time.Millisecond), agreed.Round(time.Millisecond), time.Since(back).Round(time.Millisecond))
	l.end(t)
	return noticed
}

func TestFiguresOfLosingANodeUnderLoad(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	const rate = 200
	for _, which := range []string{"follower", "leader"} {
		t.Run(which, func(t *testing.T) {
			c := form(t, supervisedFake(t, "a"), supervisedFake(t, "b"), supervisedFake(t, "c"))
			loseUnderLoad(t, c, func() *member {
				leader, others := c.leader(t)
				if which == "leader" {
					return leader
				}
				return others[0]
			}, rate, "m", 16)
		})
	}
}

func TestLosingANodeWithRealEnginesLosesNothingThatHadNotBegun(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	besideOthers(t)
	c := testCluster{realMember(t, "a"), realMember(t, "b"), realMember(t, "c")}
	for _, m := range c { // each keeps the model, and none is frozen: three engines on one machine have each other wait
		m.args = append(m.args, "--config", configured(t, "models: {replicas: 3}\ngateway: {stall: {floor: 50s, ceiling: 50s}}\n"))
	}
	form(t, c...)
	for _, m := range c {
		create(t, m.url, "noise", filepath.Join(engineDir(t), "noise.gguf"))
		if code, text := ask(t, "POST", m.url+"/api/generate", `{"model":"noise","prompt":"x","stream":false,"options":{"num_predict":1}}`); code != 200 {
			t.Fatal(text)
		}
	}
	c.settled(t)
	rate := 20
	if !quiet {
		rate = 10
	}
	loseUnderLoad(t, c, func() *member { _, others := c.leader(t); return others[1] }, rate, "noise", 8)
	loseUnderLoad(t, c, func() *member { leader, _ := c.leader(t); return leader }, rate, "noise", 8)
}
