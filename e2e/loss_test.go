package e2e

import (
	"bufio"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/health"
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
		eventually(t, 30*time.Second, m.name+" sees "+victim.name+" dead", func() bool { return condition(t, m, victim.name) == cluster.Dead })
	}
	noticed = time.Since(died)
	eventually(t, 30*time.Second, "the rest can agree", func() bool {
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

func TestLosingANodeUnderLoadLosesNothingThatHadNotBegun(t *testing.T) {
	besideOthers(t)
	rate := 200
	if !quiet {
		rate = 60 // what other tests leave of the machine
	}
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

func TestWithoutAQuorumPromptsAreAnsweredAndWritesSayWhy(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"))
	spare := newToken(t, c[0])
	c[1].crash(t)
	c[2].crash(t)
	eventually(t, 20*time.Second, "the third sees that it is alone", func() bool {
		s, ok := status(t, c[0])
		return ok && !s.Quorum && condition(t, c[0], "b") == cluster.Dead && condition(t, c[0], "c") == cluster.Dead
	})
	for i := range 20 {
		if code, node, text := generate(t, c[0], "m", fmt.Sprint(i)); code != 200 || node != "a" {
			t.Fatalf("%d from %q: %s", code, node, text)
		}
	}
	if code, text := ask(t, "GET", c[0].url+"/readyz", ""); code != 200 {
		t.Errorf("a node without a quorum is ready, since it answers prompts: %d %s", code, text)
	}
	// Both the write and the join are refused only after some seconds, so they run at the same time.
	var asking sync.WaitGroup
	asking.Go(func() {
		text, code := run(t, "remove", "b", "--api", c[0].url)
		if code != 1 || !strings.Contains(text, "configuration changes need 2 of the voters a, b, c to be online; start another one: see `ollamamax status --api http") {
			t.Errorf("a write without a quorum: %d %s", code, text)
		}
	})
	// A join fails with a clear error, and works when there is a quorum again.
	d := fakeMember(t, "d", "m")
	d.api, d.p2p = freeAddr(t), freeAddr(t)
	host, port, _ := strings.Cut(d.p2p, ":")
	text, code := run(t, "serve", "--config", quietConfig(t), "--name", "d", "--listen", d.api, "--p2p-listen", "/ip4/"+host+"/tcp/"+port,
		"--data-dir", d.dataDir, "--engine-url", d.engine, "--join", spare, "--log-level", "error")
	if code != 1 || !strings.Contains(text, "configuration changes need 2 of the voters a, b, c to be online") {
		t.Errorf("a join without a quorum: %d %s", code, text)
	}
	asking.Wait()
	c[1].start(t)
	c[1].up(t)
	eventually(t, 30*time.Second, "a write works again", func() bool {
		_, code := run(t, "drain", "c", "--api", c[0].url)
		return code == 0
	})
	d.start(t, "--join", spare)
	d.up(t)
	eventually(t, 20*time.Second, "the newcomer is a member", func() bool { return condition(t, c[0], "d") == cluster.Alive })
}

func TestDrainLetsStreamsEndAndSendsNothingNew(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a"), supervisedFake(t, "b"), fakeMember(t, "c"))
	resp, err := client.Post(c[0].url+"/api/generate", "application/json", strings.NewReader(`{"model":"m","prompt":"x","options":{"num_predict":3000}}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	if !lines.Scan() {
		t.Fatal("no first record")
	}
	if text, code := run(t, "drain", "b", "--force", "--api", c[2].url); code != 0 {
		t.Fatalf("drain: %d %s", code, text)
	}
	eventually(t, 20*time.Second, "b is draining", func() bool { return nodeOf(t, c[0], "b").State == cluster.Draining })
	if code, _, text := generate(t, c[0], "m", "x"); code != 503 {
		t.Errorf("a draining node, the only one with the model, took new work: %d %s", code, text)
	}
	// b learns of the drain with the leader's next message.
	eventually(t, 10*time.Second, "the draining node is not ready", func() bool { code, _ := ask(t, "GET", c[1].url+"/readyz", ""); return code == 503 })
	last := ""
	for lines.Scan() {
		last = lines.Text()
	}
	if !strings.Contains(last, `"done":true`) {
		t.Errorf("the stream was not let to its end: %q", last)
	}
	if code, text := ask(t, "POST", c[0].url+"/api/copy", `{"source":"m","destination":"m2"}`); code != 200 {
		t.Errorf("copy on a draining holder: %d %s", code, text)
	}
	eventually(t, 30*time.Second, "b is drained", func() bool {
		return nodeOf(t, c[0], "b").State == cluster.Drained && nodeOf(t, c[2], "b").State == cluster.Drained
	})
	if text, code := run(t, "undrain", "b", "--api", c[1].url); code != 0 {
		t.Fatalf("undrain: %d %s", code, text)
	}
	eventually(t, 30*time.Second, "b serves again", func() bool { code, _, _ := generate(t, c[0], "m", "x"); return code == 200 })
}

func TestLeadershipIsHandedOver(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"), fakeMember(t, "d", "m"))
	_, others := c.leader(t)
	var voter, observer *member
	s, _ := status(t, c[0])
	for _, n := range s.Nodes {
		for _, m := range others {
			switch {
			case n.Name == m.name && n.Role == cluster.Voter:
				voter = m
			case n.Name == m.name:
				observer = m
			}
		}
	}
	if voter == nil || observer == nil || s.Voters != 3 {
		t.Fatalf("four nodes are three voters and an observer: %+v", s)
	}
	if text, code := run(t, "leader", voter.name, "--api", observer.url); code != 0 {
		t.Fatalf("leader %s: %d %s", voter.name, code, text)
	}
	eventually(t, 30*time.Second, "the new leader leads", func() bool { s, _ := status(t, observer); return s.Leader == voter.name })
	if text, code := run(t, "leader", observer.name, "--api", c[0].url); code != 1 || !strings.Contains(text, observer.name+" is not a voter, so it cannot become the leader") {
		t.Errorf("an observer cannot lead: %d %s", code, text)
	}
	// A leader that stops hands over first, so nobody waits for an election.
	voter.stop(t)
	eventually(t, 10*time.Second, "another leads after the leader's stop", func() bool {
		s, _ := status(t, observer)
		return s.Leader != voter.name && s.Leader != "" && s.Quorum
	})
}

func TestADeadVoterIsReplacedAndReturnsAsAnObserver(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"), fakeMember(t, "d", "m"))
	role := func(m *member, name string) (role cluster.Role) {
		s, _ := status(t, m)
		for _, n := range s.Nodes {
			if n.Name == name {
				role = n.Role
			}
		}
		return role
	}
	leader, others := c.leader(t)
	var victim, observer *member
	for _, m := range others {
		if role(leader, m.name) == cluster.Voter {
			victim = m
		} else {
			observer = m
		}
	}
	victim.crash(t)
	died := time.Now()
	eventually(t, 30*time.Second, "the observer votes in the dead one's place", func() bool {
		return role(leader, observer.name) == cluster.Voter && role(leader, victim.name) == cluster.Observer
	})
	t.Logf("the dead voter was replaced after %v", time.Since(died).Round(time.Millisecond))
	victim.start(t)
	victim.up(t)
	c.settled(t)
	if got := role(leader, victim.name); got != cluster.Observer {
		t.Errorf("it returns as %s", got)
	}
}
