package main

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// pullFaults returns all faults about failed pulls that a node shows, and the open ones.
func pullFaults(n *clustertest.Node) (all, open []gjson.Result) {
	faults := gjson.Get(n.Ask("GET", "/api/v1/faults", "").Body, `faults.#(class=="pull_failed")#`)
	return faults.Array(), faults.Get(`#(ended==~null)#`).Array()
}

func TestAFailedPullFromTheWebUIIsShownAsAFault(t *testing.T) {
	testenv.Tier(t, "heavy")
	for name, end := range map[string]func(l *library){
		"until the model has arrived": func(l *library) {
			l.Registry().Set(registrytest.Faults{})
			command(l.t, l.b, "pull m", 0)
		},
		"until the model is deleted": func(l *library) { command(l.t, l.a, "rm m", 0) },
		"for an hour":                func(*library) { time.Sleep(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				var open []gjson.Result
				isShown := func() bool {
					_, open = pullFaults(l.c)
					return len(open) > 0
				}
				l.publish("m", 1)
				l.Registry().Set(registrytest.Faults{Lie: true})
				wantStatus(l.t, l.c.Ask("POST", "/api/v1/models/m/download", `{}`), http.StatusAccepted)
				l.Await("the fault", isShown)
				wantParts(l.t, open[0].Raw, "digest", "`ollamamax pull m")
				end(l)
				l.Await("the end of the fault", func() bool { return !isShown() })
			})
		})
	}
}

func TestAPullThatIsCancelledOrRefusedAtOnceIsNoFault(t *testing.T) {
	for name, cancel := range map[string]func(l *library){
		"the pull":  func(l *library) { command(l.t, l.b, "pull --cancel m", 0) },
		"the model": func(l *library) { command(l.t, l.b, "rm m", 0) },
		"the transfer": func(l *library) {
			id := gjson.Get(l.b.Ask("GET", "/api/v1/transfers", "").Body, "transfers.0.id").Str
			wantStatus(l.t, l.b.Ask("DELETE", "/api/v1/transfers/"+id, ""), http.StatusNoContent)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				if body := l.c.Ask("POST", "/api/v1/models/typo/download", `{}`).Body; !strings.Contains(body, "does not exist") {
					l.t.Errorf("a wrong name: %s", body)
				}
				l.publish("m", 1)
				l.slowDown()
				wantStatus(l.t, l.c.Ask("POST", "/api/v1/models/m/download", `{}`), http.StatusAccepted)
				l.wantDownloading(true)
				cancel(l)
				time.Sleep(2 * time.Minute)
				if all, _ := pullFaults(l.c); len(all) > 0 {
					l.t.Errorf("faults: %v", all)
				}
			})
		})
	}
}
