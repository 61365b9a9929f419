package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

func TestAModelThatIsLeftOutAtAJoinStaysOnItsNode(t *testing.T) {
	simulateFailover(t, func(l *library) {
		t := l.t
		l.publish("large", 1)
		large := l.addAsUser(l.a, "large", 1)
		small := l.addAsUser(l.a, "small", 2)
		l.AwaitSettled()

		var offer api.Failover
		if err := l.b.API().Get(t.Context(), failoverPath, &offer); err != nil {
			t.Fatal(err)
		}
		answers := "n\ny\n"
		for _, c := range offer.Copies {
			answers += map[string]string{"large:latest": "n\n", "small:latest": "y\n"}[c.Model]
		}
		tr := newTranscript(t)
		tr.mask(`(large|small):latest`, "MODEL") // the times of their files decide the order of the models
		tr.add("# a join at which one of two models is chosen", l.endsJoin(l.b, answers))
		l.want("small", small, small, "")
		l.want("large", large, "", "")

		// As with Ollama alone, `ollama run` on another machine pulls the model if it gets a 404.
		l.a.PowerOff()
		time.Sleep(time.Minute)
		wantStatus(t, l.askOllama(l.c, "POST", takenPort+"/api/show", "large"), http.StatusNotFound)
	})
}

func TestAScriptLeavesModelsOutOfFailover(t *testing.T) {
	simulateFailover(t, func(l *library) {
		t := l.t
		tr := newTranscript(t)
		private := l.addAsUser(l.a, "private", 1)
		small := l.addAsUser(l.a, "small", 2)
		ofManualNode := l.addAsUser(l.c, "manual", 3)
		l.AwaitSettled()

		tr.run(l.b, "failover --yes --except manual,privat", exitUsage)
		wantField(t, l.b, "status", "without_failover", "3")

		const line = "failover --yes --except Private,manual"
		tr.mask(`(manual|private):latest`, "MODEL") // the times of their files decide the order of the models
		tr.run(l.b, line, 0, "manual:latest", "private:latest")
		l.want("small", small, small, "")
		command(t, l.b, line, 0)
		l.want("private", private, "", "")
		l.want("manual", "", "", ofManualNode)

		command(t, l.b, "failover --yes", 0)
		l.want("private", private, private, "")
	})
}

func TestLeavingOutAModelLeavesOutThoseThatWouldBringItsWeights(t *testing.T) {
	for except, want := range map[string]string{"base": "other:latest", "tuned": "base:latest other:latest"} {
		offer := api.Failover{Copies: []api.FailoverCopy{
			{Model: "base:latest"}, {Model: "tuned:latest", SharesWith: "base:latest"}, {Model: "other:latest"},
		}}
		err := leaveOut(&offer, []string{except})

		var got []string
		for _, c := range offer.Copies {
			got = append(got, c.Model)
		}
		if err != nil || strings.Join(got, " ") != want || len(got)+len(offer.Skipped) != 3 {
			t.Errorf("without %s, got %+v and %v, want copies of %s, and the rest skipped", except, offer, err, want)
		}
	}
}

func TestAnUnfinishedChoiceAgreesToNothing(t *testing.T) {
	offer := api.Failover{Copies: []api.FailoverCopy{
		{Model: "one", From: "a", To: "b", Size: 2e9},
		{Model: "two", From: "b", To: "a", Size: 1e9},
		{Model: "three", From: "a", To: "b", Size: 3e9},
	}}
	tr := newTranscript(t)
	for _, answers := range []string{"", "n\n", "n\nn\n", "n\ny\n", "n\ny\ny\nn\n"} {
		synctest.Test(t, func(t *testing.T) {
			silence, keyboard := io.Pipe()
			defer keyboard.Close()
			var out strings.Builder
			in := iotest.OneByteReader(io.MultiReader(strings.NewReader(answers), silence))
			dialog := failoverDialog{out: &out, ask: &questions{in: in, out: &out, attended: true}}

			began := time.Now()
			if len(dialog.agreedCopies(t.Context(), offer)) > 0 || time.Since(began) > answerTimeout {
				t.Errorf("after %q, got\n%s\nwant a no after at most one timeout", answers, &out)
			}
			tr.add(fmt.Sprintf("# the answers %q, and then silence", answers), out.String())
		})
	}
}
