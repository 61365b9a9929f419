package main

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// simulateFailover runs a test in which b is the only node that takes copies of a's models. Each node has taken over Ollama's port.
func simulateFailover(t *testing.T, test func(l *library)) {
	manual := clustertest.Only("c", func(s *clustertest.Setup) { s.Config.Models.Manual = true })
	simulateLibrary(t, test, manual, func(s *clustertest.Setup) {
		s.Config.API.OllamaListen = takenPort
		s.Config.Node.AlwaysOn = "on"
	})
}

// endsJoin returns what the end of a join prints on a node, if the user types an answer.
func (l *library) endsJoin(n *clustertest.Node, answer string) string {
	l.t.Helper()
	var out strings.Builder
	ask := &questions{in: iotest.OneByteReader(strings.NewReader(answer)), out: &out, attended: true}
	if err := (failoverDialog{c: n.API(), out: &out, ask: ask}).afterJoin(l.t.Context()); err != nil {
		l.t.Fatalf("%v\n%s", err, &out)
	}
	return out.String()
}

// ollama is askOllama for a request that must succeed.
func (l *library) ollama(n *clustertest.Node, method, url, model string) {
	l.t.Helper()
	wantStatus(l.t, l.askOllama(n, method, url, model), http.StatusOK)
}

// askOllama sends a request about a model to an address on a node's machine, as the command `ollama` does.
func (l *library) askOllama(n *clustertest.Node, method, url, model string) clustertest.Response {
	l.t.Helper()
	request, _ := http.NewRequest(method, "http://"+url, strings.NewReader(`{"model":"`+model+`","stream":false}`))
	request.Header.Set("User-Agent", "ollama/0.40.4")
	response, err := n.HTTP().Do(request)
	if err != nil {
		l.t.Fatal(err)
	}
	defer response.Body.Close()

	text, _ := io.ReadAll(response.Body)
	return clustertest.Response{Status: response.StatusCode, Body: string(text)}
}

func wantParts(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("got\n%s\nwant %q", got, part)
		}
	}
}

func TestReplicateNeedsAJoin(t *testing.T) {
	cmd := installCommand()
	if err := cmd.ParseFlags([]string{"--replicate"}); err != nil {
		t.Fatal(err)
	}
	if err := cmd.PreRunE(cmd, nil); !isUsageError(err) {
		t.Errorf("got %v, want a usage error", err)
	}
}

func TestOnlyAYesAtAJoinCopiesTheModels(t *testing.T) {
	simulateFailover(t, func(l *library) {
		t := l.t
		tr := newTranscript(t)
		if got := l.endsJoin(l.b, "y\n"); got != "" {
			t.Errorf("without models, got %q, want no question", got)
		}
		tr.run(l.a, "failover", 0)

		mine := l.addAsUser(l.a, "mine", 1)
		ofA, ofB := l.addAsUser(l.a, "twin", 2), l.addAsUser(l.b, "twin", 3)
		l.AwaitSettled()
		tr.grep(l.c, "status", 0, "ollamamax failover")
		tr.run(l.c, "failover", 0)
		declined := l.endsJoin(l.b, "n\n")
		tr.add("# a join with the answer n", declined)
		for _, answer := range []string{"\n", "sure\n", ""} {
			if got := l.endsJoin(l.b, answer); !slices.Equal(strings.Fields(got), strings.Fields(declined)) {
				t.Errorf("after %q, got\n%s\nwant the same as after a no:\n%s", answer, got, declined)
			}
		}
		l.want("mine", mine, "", "")

		tr.add("# a join with the answer y", l.endsJoin(l.b, "y\n"))
		l.want("mine", mine, mine, "")
		l.want("twin", ofA, ofB, "")
		wantField(t, l.c, "status", "without_failover", "1")
	})
}

// A repeated join restarts the node, which then knows the other nodes' models from its files before it has heard from them.
func TestAJoinWaitsForANodeThatItHasNotHeardFromYet(t *testing.T) {
	simulateFailover(t, func(l *library) {
		mine := l.addAsUser(l.a, "mine", 1)
		l.AwaitSettled()

		l.b.Stop()
		l.Partition(l.b)
		l.b.Start()
		l.Await("b's own engine is ready", func() bool { return l.b.Sees("b").Engine.Condition == cluster.EngineReady })
		time.AfterFunc(500*time.Millisecond, l.Heal)

		l.endsJoin(l.b, "y\n")
		l.want("mine", mine, mine, "")
	})
}

func TestACopyForFailoverFollowsTheMachineThatHasTheOriginal(t *testing.T) {
	simulateFailover(t, func(l *library) {
		t := l.t
		l.publish("library", 1)
		first := l.addAsUser(l.a, "library", 1)
		mine := l.addAsUser(l.a, "mine", 2)
		spared := l.addAsUser(l.a, "spared", 3)
		direct := l.addAsUser(l.a, "direct", 5)
		l.AwaitSettled()
		command(t, l.b, "failover --yes", 0, "Copying 4 models")
		l.want("library", first, first, "")
		l.want("mine", mine, mine, "")

		l.ollama(l.a, "DELETE", takenPort+"/api/delete", "mine")
		l.want("mine", "", "", "")

		// A deletion that bypasses the node reaches no other machine, but the cluster must not undo it.
		l.ollama(l.a, "DELETE", "127.0.0.1:11434/api/delete", "direct")
		l.want("direct", "", direct, "")

		second := l.publish("library", 4)
		l.ollama(l.a, "POST", takenPort+"/api/pull", "library")
		l.want("library", second, second, "")

		// Another machine deletes neither an updated original nor an untouched one, nor their replicas.
		for model, digest := range map[string]string{"library": second, "spared": spared} {
			command(t, l.b, "rm "+model, 1, "nothing was deleted", "belongs to a")
			l.want(model, digest, digest, "")
		}
	})
}

func TestFailoverCopiesOnlyWhatTheUserHasAgreedTo(t *testing.T) {
	simulateFailover(t, func(l *library) {
		t := l.t
		tr := newTranscript(t)
		agreed, other := l.addAsUser(l.a, "agreed", 1), l.addAsUser(l.a, "other", 2)
		l.addAsUser(l.a, "misplaced", 3)
		l.AwaitSettled()

		tr.response("a request without copies", l.b.Ask("POST", failoverPath, `{}`), 400)
		const request = `{"copies":{"agreed":"b","misplaced":"c","gone":"b"}}`
		tr.response("the request "+request, l.b.Ask("POST", failoverPath, request), 200)
		wantStatus(t, l.b.Ask("POST", failoverPath, request), 200, `"copies":[]`)
		l.want("agreed", agreed, agreed, "")
		l.want("other", other, "", "")

		l.b.PowerOff()
		l.c.PowerOff()
		time.Sleep(time.Minute)
		wantStatus(t, l.a.Ask("POST", failoverPath, `{"copies":{"other":"b"}}`), 503, "quorum")
	})
}

func TestTwoHundredModelsAreCopiedAFewAtATime(t *testing.T) {
	testenv.Tier(t, "heavy")
	simulateFailover(t, func(l *library) {
		const count = 200
		for i := range count - 1 {
			l.write(l.folders["a"], fmt.Sprint("model", i), uint64(i+2))
		}
		l.addAsUser(l.a, "last", 1)
		l.AwaitSettled()

		began := time.Now()
		// The question and the confirmation both give the number of models.
		if said := l.endsJoin(l.b, "y\n"); !strings.Contains(said, "model198:latest") || strings.Count(said, " 200 ") != 2 {
			l.t.Errorf("got\n%s\nwant all %d models offered and copied", said, count)
		}
		if took := time.Since(began); took > clientTimeout/2 {
			l.t.Errorf("the answer took %v, want it well within the command's timeout of %v", took, clientTimeout)
		}
		l.Await("the first copies", func() bool {
			if running := gjson.Get(l.b.Ask("GET", "/api/v1/transfers", "").Body, "transfers.#").Int(); running > 2 {
				l.t.Fatalf("got %d transfers at once, want at most 2", running)
			}
			return len(l.b.View().SelfNode().Models) >= 4
		})
	})
}
