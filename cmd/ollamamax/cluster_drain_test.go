package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// limitBandwidth makes the copy of a library's model take about seven seconds.
func limitBandwidth(s *clustertest.Setup) { s.Config.Models.Bandwidth = 64 << 10 }

func TestDrainAndUndrainSayWhatTheyHaveChanged(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(2)[0]
		tr.run(a, "undrain b", 0)
		tr.run(a, "drain b", 0)
		tr.run(a, "drain b", 0)
		tr.run(a, "drain b --for 1h", 0)
		tr.run(a, "undrain b", 0)
		tr.run(a, "drain b --for 1h", 0)
		tr.run(a, "undrain b", 0)
	})
}

func TestNoCopyIsOfferedFromAnOfflineNode(t *testing.T) {
	var out bytes.Buffer
	refusal := &api.Error{Message: "only b can serve m", LastReplicas: &api.LastReplicas{Size: 5e9, Offline: true}}
	replicate, force := askAboutLastReplicas(t.Context(), strings.NewReader("c\n"), &out, refusal)
	if replicate || force {
		t.Errorf("got copy %t and force %t after %q, want neither", replicate, force, &out)
	}
	wantOutput(t, "last-replicas-offline", out.String())

	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		l.addAsUser(l.c, "m", 1)
		l.c.PowerOff()
		time.Sleep(time.Minute)
		tr.run(l.a, "remove c --copy", 1)
		l.wantNoCopy("m")

		// The question at a terminal needs the details of the node's refusal.
		_, err := l.a.API().Do(t.Context(), "DELETE", "/api/v1/nodes/c", nil)
		if got, ok := errors.AsType[*api.Error](err); !ok || got.LastReplicas == nil || !got.LastReplicas.Offline {
			l.t.Errorf("got %#v, want a refusal which says that the node is offline", err)
		}
	})
}

func (l *library) wantNoCopy(model string) {
	l.t.Helper()
	time.Sleep(time.Minute)
	for _, c := range l.a.View().Copies(model) {
		l.t.Errorf("got %q, want no copy of %s", c.Describe(), model)
	}
}

func TestARemovalCopiesWhatItCanAndNamesWhatItCannot(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.addAsUser(l.a, "first", 1)
		l.addAsUser(l.b, "first", 2)
		l.addAsUser(l.c, "first", 3)
		l.addAsUser(l.c, "second", 4)

		newTranscript(l.t).grep(l.a, "remove c --copy", 1, "^ollamamax:")
		if l.a.View().Find("c") == nil || len(l.a.View().Holders("second")) != 2 {
			l.t.Errorf("got these holders of second: %v, want c and another node", l.a.View().Holders("second"))
		}
	})
}

func TestADrainSaysWhyItsCopyMakesNoProgress(t *testing.T) {
	for lost, want := range map[string]string{"c": "keeps trying: ", "b": "b is offline"} {
		t.Run("without "+lost, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				// Only b can receive the model.
				command(l.t, l.a, "drain a", 0)
				l.addAsUser(l.c, "m", 1)
				time.AfterFunc(3*time.Second, map[string]*clustertest.Node{"b": l.b, "c": l.c}[lost].PowerOff)

				ctx, cancel := context.WithTimeout(l.t.Context(), 33*time.Second)
				defer cancel()
				var got string
				err := l.a.API().Stream(ctx, "POST", "/api/v1/nodes/c/drain?copy=true", nil, func(record []byte) error {
					got += gjson.GetBytes(record, "status").Str + "\n"
					return nil
				})
				if got += fmt.Sprint(err); err == nil || !strings.Contains(got, want) {
					l.t.Errorf("got this in the 30 s after the failure, want %q and no success:\n%s", want, got)
				}
			}, limitBandwidth)
		})
	}
}

// removeC removes the node c, even if it has the only replica of a model.
func (l *library) removeC() {
	l.t.Helper()
	command(l.t, l.a, "remove c --force", 0)
	if l.a.View().Find("c") != nil {
		l.t.Fatal("c is still a member, want it removed")
	}
}

func TestARemovalWithoutItsModelsStopsTheirCopies(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.addAsUser(l.c, "m", 1)
		ctx, cancel := context.WithTimeout(l.t.Context(), 3*time.Second)
		defer cancel()
		l.a.AskContext(ctx, "DELETE", "/api/v1/nodes/c?copy=true", "")
		if len(l.a.View().Copies("m")) != 1 {
			l.t.Fatalf("got the copies %v after the client has left, want one", l.a.View().Copies("m"))
		}

		l.removeC()
		l.wantNoCopy("m")
	}, limitBandwidth)
}

func TestARemovalLetsADownloadFromTheRegistryGoOn(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		digest := l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes c", 0)
		l.slowDown()
		placement := `{"nodes":["b","c"],"replicas":2}`
		ctx, cancel := context.WithTimeout(l.t.Context(), 3*time.Second)
		defer cancel()
		l.a.AskContext(ctx, "PUT", "/api/v1/models/m/placement", placement)
		l.Await("a copy", func() bool { return len(l.a.View().Copies("m")) == 1 })
		l.c.PowerOff()
		time.Sleep(15 * time.Second)

		l.removeC()
		time.Sleep(10 * time.Minute)
		if onA, onB := l.digestOn(l.a, "m"), l.digestOn(l.b, "m"); onA != "" || onB != digest {
			l.t.Errorf("got %q on a and %q on b, want the model only on b", onA, onB)
		}
	}, limitBandwidth)
}
