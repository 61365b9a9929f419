package consensus

import (
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A voter's first letter says that it runs and stays on (o), runs and may be a PC (p), is a stopped server (s), or a dead one (d).
func TestStoppedServersHandTheirVotesOnlyToServers(t *testing.T) {
	c := &Consensus{}
	c.deps.IsScalable = true
	c.deps.Votes = func(cluster.NodeID) bool { return true }
	c.deps.Healthy = func(id cluster.NodeID) bool { return id[0] == 'o' || id[0] == 'p' }
	c.deps.Presence = func(id cluster.NodeID) Presence {
		return Presence{Known: true, StaysOn: id[0] != 'p', Left: id[0] == 's', Running: c.deps.Healthy(id)}
	}
	for voters, want := range map[string]string{
		"o1 o2 s1":       "",
		"o1 s1 s2":       "s1 s2",
		"o1 d1 s1":       "s1",
		"o1 o2 s1 s2 s3": "s2 s3",
		"o1 o2 o3 s1 s2": "s1 s2",
		"p1 s1 s2":       "",
		"o1 p1 p2 s1 s2": "",
	} {
		p := situation{maxVoters: 5, nonvoting: map[cluster.NodeID]bool{}}
		for name := range strings.FieldsSeq(voters) {
			p.members = append(p.members, cluster.NodeID(name))
			p.servers = append(p.servers, raftServer{id: cluster.NodeID(name), votes: true})
		}
		c.limitStoppedServers(&p, nil)
		got := slices.DeleteFunc(strings.Fields(voters), func(name string) bool { return !p.nonvoting[cluster.NodeID(name)] })
		if strings.Join(got, " ") != want {
			t.Errorf("of %s, %q must not vote; want %q", voters, got, want)
		}
	}
}
