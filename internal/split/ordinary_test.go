package split_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestASilentLenderMayComeBackIfNobodyCanReplaceIt(t *testing.T) {
	for name, tc := range map[string]struct {
		spare  int64 // bytes that another machine lends
		silent time.Duration
		ends   bool
	}{
		"its Wi-Fi is gone for a moment": {0, 40 * time.Second, false},
		"it is unplugged":                {0, time.Minute, true},
		"another machine can go on":      {1 << 30, time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newHead(t)
				l.expect("a,b")
				l.change("c", func(n *cluster.Node) { n.Lends = &cluster.Lends{Free: tc.spare} })
				l.change("a", func(n *cluster.Node) { n.Condition, n.LastSeen = cluster.Dead, time.Now() })
				time.Sleep(tc.silent)
				if got := l.started()[0].ended.Load(); got != tc.ends {
					t.Errorf("the engine has ended: %v, want %v", got, tc.ends)
				}
			})
		})
	}
}
