package gateway

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

func beginPortUse(t *testing.T, uses *portUses, engine cluster.Target, model, keepAlive string) (end func()) {
	t.Helper()
	fields, err := dialect.ReadRequest(dialect.GenerateRoute, fmt.Appendf(nil, `{"model":%q,"keep_alive":%s}`, model, keepAlive))
	if err != nil {
		t.Fatal(err)
	}
	req := &request{fields: fields}
	req.Model = model
	return uses.begin(engine, req)
}

func TestAPortsUseLastsFromItsBeginningUntilAKeepAliveAfterItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("b", "c")
		var uses portUses
		want := func(when string, n *cluster.Node, want bool) {
			t.Helper()
			if got := uses.includes(n.Main(), n.Loaded[0]); got != want {
				t.Errorf("%s, on %s: got listed %t, want %t", when, n.Name, got, want)
			}
		}

		end := beginPortUse(t, &uses, nodes[0].Main(), "m", `"1m"`)
		time.Sleep(time.Hour)
		want("during a long response", nodes[0], true)
		want("during a long response", nodes[1], false)

		end()
		time.Sleep(59 * time.Second)
		want("within the keep-alive", nodes[0], true)
		time.Sleep(time.Second)
		want("after the keep-alive", nodes[0], false)

		end = beginPortUse(t, &uses, nodes[0].Main(), "m", "-1")
		uses.stop(cluster.NewView("a", time.Time{}, nodes), "m:latest")
		want("after a stop during a response", nodes[0], true)
		end()
		want("after that response", nodes[0], false)
	})
}

func TestThePortForgetsTheOldestOfTooManyPins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := testNodes("b")[0].Main()
		var uses portUses
		for i := range maxPortUses + 1 {
			beginPortUse(t, &uses, engine, fmt.Sprint("m", i), "-1")()
			time.Sleep(time.Second)
		}

		hasOldest := uses.includes(engine, cluster.Loaded{Name: "m0"})
		if got := len(uses.byRunner); got != maxPortUses || hasOldest {
			t.Errorf("got %d models, with the oldest: %t; want %d, without the oldest", got, hasOldest, maxPortUses)
		}
	})
}
