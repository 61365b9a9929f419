package member

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestOnlyTheFirstFounderFoundsAndOnlyIfNobodyMayHaveACluster(t *testing.T) {
	abc := []string{"a", "b", "c"}
	for name, c := range map[string]struct {
		self     string
		founders []string
		heard    round
		why      string // "": it founds
	}{
		"all founders have none":  {"a", abc, round{waiting: []string{"c", "b"}}, ""},
		"a stranger is no matter": {"a", abc, round{waiting: []string{"b", "c"}, strangers: 1}, ""},
		"the only founder":        {"a", []string{"a"}, round{}, ""},
		"the second founder":      {"b", abc, round{waiting: []string{"a", "c"}}, "a is to found it"},
		"no founder":              {"d", abc, round{waiting: abc}, "a is to found it"},
		"nobody is a founder":     {"a", nil, round{waiting: []string{"b"}}, "cluster.founders is empty"},
		"a majority is too few":   {"a", abc, round{waiting: []string{"b"}}, "no answer from c:"},
		"others do not stand in":  {"a", abc, round{waiting: []string{"d", "e"}}, "no answer from b, c:"},
		"another secret":          {"a", abc, round{strangers: 2}, "another cluster.secret, or none: 2"},
		"a member without quorum": {"a", abc, round{waiting: []string{"b", "c"}, hindrance: cluster.ErrNoQuorum}, "no quorum"},
	} {
		if why := c.heard.whyWait(c.self, c.founders); !strings.Contains(why, c.why) || (why == "") != (c.why == "") {
			t.Errorf("%s: %q, want %q", name, why, c.why)
		}
	}
}
