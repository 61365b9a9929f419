package control

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// TestAPageGetsAllAndThenOnlyWhatHasChanged reads the feed of a cluster in which only the requests change.
func TestAPageGetsAllAndThenOnlyWhatHasChanged(t *testing.T) {
	var asked atomic.Int64
	view := cluster.NewView("a", time.Now(), []*cluster.Node{{ID: "a", Name: "a", Condition: cluster.Alive}})
	f := newFeed(Deps{
		Room: plain{}, Aliases: noAliases, PeerFaults: noPeerFaults,
		View: func() *cluster.View { return view }, State: cluster.NewState, Strangers: func() []api.Stranger { return nil }, Predictions: func() api.Predictions { return api.Predictions{} },
		Requests: func(context.Context, bool, bool) ([]api.Request, []string) {
			return []api.Request{{ID: "r", Pieces: asked.Add(1)}}, nil
		},
		Plans:     func(context.Context) ([]api.Plan, error) { return nil, nil },
		Transfers: func(context.Context) ([]api.Transfer, []string) { return nil, nil },
		Faults:    func() []cluster.Incident { return nil },
		Links:     func(context.Context) []api.Link { return nil },
		Speed:     func(context.Context) []float64 { return []float64{1} },
		Stopping:  func() bool { return false },
	})
	server := httptest.NewServer(http.HandlerFunc(f.serve))
	defer server.Close()
	conn, _, err := websocket.Dial(t.Context(), server.URL, &websocket.DialOptions{Subprotocols: []string{feedProtocol}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.CloseNow()
	count := map[string]int{}
	for count["requests"] < 3 {
		_, data, err := conn.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var m message
		if err := json.Unmarshal(data, &m); err != nil {
			t.Fatal(err)
		}
		count[m.Type]++
	}
	for _, topic := range []string{"nodes", "models", "transfers", "plans", "links", "speed"} {
		if count[topic] != 1 {
			t.Errorf("%s came %d times: %v", topic, count[topic], count)
		}
	}
}

// TestPagesShareOneRequestToTheMachines lets ten pages read a topic twice a second for ten seconds.
func TestPagesShareOneRequestToTheMachines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		f := newFeed(Deps{Requests: func(context.Context, bool, bool) ([]api.Request, []string) { asked++; return nil, nil }})
		i := slices.IndexFunc(f.topics, func(t *topic) bool { return t.name == "requests" })
		for range 20 {
			for range 10 {
				f.topics[i].value(t.Context())
			}
			time.Sleep(feedEvery)
		}
		if asked != 10 {
			t.Errorf("the machines were asked %d times in ten seconds", asked)
		}
	})
}

func TestAHangingMachineDelaysNoOtherTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		slow := &topic{maxAge: time.Second, get: func(context.Context) any { time.Sleep(3 * time.Second); return int(time.Since(began).Seconds()) }}
		for i, want := range []string{"", "3", "3", "6"} {
			asked := time.Now()
			if got := slow.value(t.Context()); string(got) != want || time.Since(asked) > feedWait {
				t.Errorf("look %d: %q after %v, want %q", i, got, time.Since(asked), want)
			}
			time.Sleep([]time.Duration{3 * time.Second, time.Second, 2 * time.Second, 3 * time.Second}[i])
		}
	})
}

func TestMemoryBarsCountEachEngineOnTheNodesMachineOnce(t *testing.T) {
	added := func(name string, site *cluster.Site, sameAs string) cluster.EngineState {
		return cluster.EngineState{
			Engine: &cluster.Engine{Name: name, Site: site}, SameAs: sameAs,
			Models: []cluster.Model{{Name: "m:latest", Size: 4e9}}, Loaded: []cluster.Loaded{{Name: "m:latest"}},
		}
	}
	here := &cluster.Site{Host: "localhost", Machine: "a"}
	node := &cluster.Node{ID: "a", Name: "a", Condition: cluster.Alive, OtherEngines: []cluster.EngineState{
		added("local", here, ""), added("remote", &cluster.Site{Host: "nas"}, ""), added("twin", here, "a/local"),
	}}
	view := &cluster.View{Self: "a", Nodes: []*cluster.Node{node}}
	status := statusForWebUI(Deps{View: func() *cluster.View { return view }, Strangers: func() []api.Stranger { return nil }})
	want := map[string]int64{"local": 4e9}
	for _, e := range status.Nodes[0].OtherEngines {
		var size int64
		for _, l := range e.Loaded {
			size += l.Size
		}
		if size != want[e.Engine.Name] {
			t.Errorf("%s takes %d bytes, want %d", e.Engine.Name, size, want[e.Engine.Name])
		}
	}
}
