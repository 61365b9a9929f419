package scenarios

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

func TestAnAppGetsItsPortBackWhileStreamsContinue(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		other := c.Add(clustertest.Models("theirs"), func(s *clustertest.Setup) { s.Engine.TokenGap = time.Second })
		pc := c.New(clustertest.Models("mine"), func(s *clustertest.Setup) {
			s.Machine.OS = "windows"
			s.Config.API.TakePort = "0.0.0.0:11434"
			s.Config.ApplyTakePort()
		})
		pc.StopEngine()
		quitApp := c.Serve(pc.Host, netx.MovedOllama, pc.Engine)
		pc.Start()
		c.AwaitSettled()
		send := func(address, host string) *http.Response {
			const body = `{"model":"theirs","prompt":"Hi","options":{"num_predict":15}}`
			request, _ := http.NewRequest("POST", "http://"+address+"/api/generate", strings.NewReader(body))
			request.Host = host
			response, err := pc.HTTP().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			return response
		}

		// Only the listener on loopback checks the Host.
		for address, want := range map[string]int{netx.UsualOllama: 200, portkeeper.AppClients: 403} {
			response := send(address, "pc.example")
			response.Body.Close()
			if response.StatusCode != want {
				t.Errorf("a foreign Host at %s: got status %d, want %d", address, response.StatusCode, want)
			}
		}

		quitApp()
		time.Sleep(58 * time.Second)
		streams := []*http.Response{send(netx.UsualOllama, ""), send(portkeeper.AppClients, "localhost:11433")}
		c.AwaitWithin(10*time.Second, "the node releases the port", func() bool { return strings.Contains(pc.Log(), "releasing port") })
		time.Sleep(time.Second)
		pc.StartEngine()
		if running := other.Sees(other.Name).Slots.Busy; running != 2 {
			t.Errorf("got %d running streams, want 2", running)
		}
		for _, stream := range streams {
			text, err := io.ReadAll(stream.Body)
			stream.Body.Close()
			if err != nil || !strings.Contains(string(text), `"done":true`) {
				t.Errorf("got %s and %v, want a whole response", text, err)
			}
		}

		c.AwaitWithin(5*time.Second, "the cluster uses the Ollama on port 11434", func() bool {
			engine := other.Sees(pc.Name).Engine
			return engine.Condition == cluster.EngineReady && engine.Site.Address() == netx.UsualOllama
		})
		if got := other.Generate("mine", "Hi"); got.Status != 200 {
			t.Errorf("got %v, want a response from the app's Ollama", got)
		}

		// The app's window still connects to port 11433 if "Expose Ollama to the network" has moved its server.
		if got := portkeeper.Identify(t.Context(), pc.Host, portkeeper.AppClients); got != portkeeper.Node {
			t.Errorf("got program %v at %s, want the node", got, portkeeper.AppClients)
		}
	})
}
