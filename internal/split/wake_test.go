package split_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func (l *head) wake(context.Context) (slept bool) {
	for _, n := range l.view().Nodes {
		if n.Asleep {
			time.Sleep(time.Second / 2)
			l.change(n.ID, func(n *cluster.Node) { n.Condition, n.Asleep = cluster.Alive, false })
			slept = true
		}
	}
	return slept
}

func TestOnlyAPromptWakesTheLenders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHead(t)
		for _, id := range []cluster.NodeID{"b", "c"} {
			l.change(id, func(n *cluster.Node) { n.Condition, n.Asleep = cluster.Dead, true })
		}
		if time.Sleep(time.Hour); !l.view().Node("b").Asleep {
			t.Error("woken without a prompt")
		}
		l.expect("a,b")
	})
}
