//go:build unix

package setup

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// busyNetwork is a fakeNetwork whose node always has a running request.
type busyNetwork struct{ fakeNetwork }

func (n busyNetwork) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if n.pc.programAt(address) != ourNode {
		return n.fakeNetwork.Dial(ctx, network, address)
	}

	self := &cluster.Node{ID: "1", Version: "1.0.0"}
	self.Slots.Busy = 1
	client, server := net.Pipe()
	go respond(server, ourNode, api.Status{Self: "1", Leader: "1", Nodes: []*cluster.Node{self}})
	return client, nil
}

// The classic console blocks a write while the user has selected text in it.
func TestABusyNodeCausesNoWaitAndNoWriteWhileTheAppIsStopped(t *testing.T) {
	for _, c := range []command{perUser(giveBackPort), uninstall} {
		synctest.Test(t, func(t *testing.T) {
			pc := scenario{system: "windows", ollama: asApp, isUser: true, before: []command{perUser(installPort)}}.newPC(t)
			host := pc.host()
			host.Network = busyNetwork{fakeNetwork{pc: pc}}

			var quitAt time.Time
			user := &fakeUser{isPresent: true, reads: func(text string) {
				if pc.ollamaAt == "" {
					t.Errorf("%s: got the write %q while Ollama was stopped, want none", c.name, text)
				}
				if pc.read(text); !pc.quitsAt.IsZero() {
					quitAt = pc.quitsAt
				}
			}}

			c.request.Screen = Terminal
			pc.must(c.entry(t.Context(), host, user, fakeCommands{pc: pc}, c.request))
			if got := pc.ollamaReady.Sub(quitAt); got < 0 || got > 5*time.Second {
				t.Errorf("%s: got Ollama back %v after its end, want it within seconds", c.name, got)
			}
		})
	}
}
