package node_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

// turns is a node.PortSharer whose other process is the test.
type turns struct{ given, released chan struct{} }

func (s turns) TakePort(ctx context.Context) (release func(), err error) {
	select {
	case <-s.given:
		return func() { close(s.released) }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestANodeAwaitsItsTurnOnOllamasPortAndEndsItBeforeItsResponses(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		parent := turns{given: make(chan struct{}), released: make(chan struct{})}
		pc := c.New(clustertest.Models("mine"), func(s *clustertest.Setup) {
			s.Engine.TokenGap = time.Second
			s.Config.API.TakePort = netx.UsualOllama
			s.Config.ApplyTakePort()
		})
		pc.BeforeRun = func(n *node.Node) { n.ShareOllamaPort(parent) }
		pc.StopEngine()
		c.Serve(pc.Host, netx.MovedOllama, pc.Engine)
		pc.Start()
		c.AwaitSettled()
		wantClosed := func(when string) {
			for _, address := range []string{netx.UsualOllama, portkeeper.AppClients} {
				if got := portkeeper.Identify(t.Context(), pc.Host, address); got != portkeeper.Nothing {
					t.Errorf("%s, %s has program %v, want none", when, address, got)
				}
			}
		}
		wantClosed("before the node's turn")

		close(parent.given)
		time.Sleep(toSend)
		const body = `{"model":"mine","prompt":"Hi","options":{"num_predict":15}}`
		request, _ := http.NewRequest("POST", "http://"+netx.UsualOllama+"/api/generate", strings.NewReader(body))
		stream, err := pc.HTTP().Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Body.Close()

		stopped := make(chan struct{})
		go func() {
			pc.Stop()
			close(stopped)
		}()
		select {
		case <-parent.released:
			wantClosed("after the node's turn")
		case <-time.After(toSpread):
			t.Error("the stopping node still has its turn, want it to end before the running response")
		}
		if text, err := io.ReadAll(stream.Body); err != nil || !strings.Contains(string(text), `"done":true`) {
			t.Errorf("got %s and %v, want a whole response", text, err)
		}
		<-stopped
	})
}
