package main

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

func TestLongReasonsStandBelowTheTableOfUpdates(t *testing.T) {
	var out strings.Builder
	printUpdates(&out, []api.Update{
		{Model: "a:1", State: api.UpdateFailed, Why: "a long error"},
		{Model: "b:1", State: api.UpdateSkipped, Why: "it is an alias"},
		{Model: "c:1", State: api.UpdateDone, Outdated: []api.OutdatedReplica{
			{Node: "pc", Why: "it is off", NeedsConfirmation: true}, {Node: "nas", Why: "it is old"},
		}},
	})
	wantOutput(t, "update-long-reasons", out.String())
}

func TestCommandsKnowAnAlias(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		n := c.Start(1)[0]
		command(t, n, "config set schedule.aliases.chat m", 0)
		time.Sleep(10 * time.Second)
		for _, line := range []string{"rm chat", "rm chat:latest", "rm chat --everywhere --yes"} {
			tr.run(n, line, 1)
		}
		wantStatus(t, n.Ask("DELETE", "/api/v1/models/chat", ""), http.StatusNotFound, `"unknown_model"`)
		wantServed(t, n, "chat", n)
		for _, line := range []string{"key create ann --models chat", "key create bob --models ch*", "user change ann --models chat:latest"} {
			tr.run(n, line, 0)
		}
		tr.run(n, "key create eve --models chit", 0)
	})
}

// updateFault returns the open fault about a failed update that a node shows, as it does in the web UI.
func updateFault(n *clustertest.Node) gjson.Result {
	return gjson.Get(n.Ask("GET", "/api/v1/faults", "").Body, `faults.#(class=="update_failed")#|#(ended==~null)`)
}

func TestAFailedUpdateFromTheWebUIIsShownAsAFault(t *testing.T) {
	testenv.Tier(t, "heavy")
	for name, end := range map[string]func(l *library){
		"until the model is updated": func(l *library) {
			l.publish("m", 3)
			l.update(l.b, "update", api.UpdateDone)
		},
		"until the model is deleted": func(l *library) { command(l.t, l.a, "rm m", 0) },
		"for an hour":                func(*library) { time.Sleep(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				l.publish("m", 1)
				command(l.t, l.a, "pull m --nodes a,b", 0)
				l.publish("m", 2)
				l.Registry().Set(registrytest.Faults{Lie: true})
				wantStatus(l.t, l.c.Ask("POST", "/api/v1/updates", `{}`), 202, `"begun"`)
				l.Await("the fault", func() bool { return updateFault(l.a).Exists() && updateFault(l.c).Exists() })
				l.Registry().Set(registrytest.Faults{})
				time.Sleep(10 * time.Minute)
				wantParts(l.t, updateFault(l.a).Raw, "digest", "`ollamamax update m")
				end(l)
				l.Await("the end of the fault", func() bool { return !updateFault(l.a).Exists() })
			})
		})
	}
}

func TestAFailedUpdateOfAUsersModelIsShownAsAFault(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		own := l.addAsUser(l.a, "m", 1)
		l.publish("m", 2)
		l.Registry().Set(registrytest.Faults{Lie: true})
		wantStatus(l.t, l.c.Ask("POST", "/api/v1/updates", `{"confirmed":[{"model":"m","node":"a","digest":"`+own+`"}]}`), 202)
		time.Sleep(5 * time.Minute)
		if !updateFault(l.b).Exists() {
			l.t.Error("there is no fault")
		}
		l.want("m", own, "", "")
	})
}

func TestACancelledUpdateIsNoFault(t *testing.T) {
	for name, cancel := range map[string]func(l *library){
		"the pull": func(l *library) { command(l.t, l.b, "pull --cancel m", 0) },
		"the transfer": func(l *library) {
			id := gjson.Get(l.b.Ask("GET", "/api/v1/transfers", "").Body, "transfers.0.id").Str
			wantStatus(l.t, l.b.Ask("DELETE", "/api/v1/transfers/"+id, ""), http.StatusNoContent)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				l.publish("m", 1)
				command(l.t, l.a, "pull m --nodes a,b", 0)
				l.publish("m", 2)
				l.slowDown()
				wantStatus(l.t, l.c.Ask("POST", "/api/v1/updates", `{}`), 202, `"begun"`)
				l.wantDownloading(true)
				cancel(l)
				time.Sleep(time.Minute)
				if fault := updateFault(l.c); fault.Exists() {
					l.t.Error(fault.Raw)
				}
			})
		})
	}
}
