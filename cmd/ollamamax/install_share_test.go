package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// asksToShare returns what `install` prints about sharing on a node, if the user types an answer.
func (l *library) asksToShare(n *clustertest.Node, answer string) string {
	l.t.Helper()
	var out strings.Builder
	if err := setup.OfferSharing(l.t.Context(), n.API(), userWith(&questions{in: strings.NewReader(answer), out: &out, attended: true})); err != nil {
		l.t.Fatal(err)
	}
	time.Sleep(2 * time.Second)
	return out.String()
}

func TestInstallAsksOnceWhetherToShareModelsWithAnotherMachinesDevices(t *testing.T) {
	open := clustertest.Only("a", func(s *clustertest.Setup) { s.Config.API.OllamaListen = "0.0.0.0:11400" })
	simulateLibrary(t, func(l *library) {
		command(l.t, l.b, "status", 0, setup.UndecidedSharingText(l.b.Status()), cluster.ShareCommand)
		if got := l.asksToShare(l.a, "y\n"); got != "" {
			l.t.Errorf("without another open port, got %q, want no question", got)
		}

		var cases outputCases
		for _, tc := range []struct {
			node   *clustertest.Node
			answer string
			want   cluster.Sharing
		}{{l.b, "\n", cluster.NotShared}, {l.c, "y\n", cluster.Shared}} {
			cases.add("on "+tc.node.Name, l.asksToShare(tc.node, tc.answer))
			if got := l.a.Sees(tc.node.Name).Sharing; got != tc.want {
				l.t.Errorf("after %q, got %q, want %q", tc.answer, got, tc.want)
			}
			if got := l.asksToShare(tc.node, "y\n") + setup.UndecidedSharingText(tc.node.Status()); got != "" {
				l.t.Errorf("after an answer, got %q, want neither a question nor a note", got)
			}
		}
		cases.want(l.t, "install/share")
	}, open)
}
