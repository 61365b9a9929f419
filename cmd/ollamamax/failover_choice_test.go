package main

import (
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
		wantParts(t, l.endsJoin(l.b, answers), "The copies take 1.0 MB on the disk of b.", "Choose some of them?",
			"The next copy takes 500 kB on the disk of b.\nCopy large:latest?", "Copying 1 model (500 kB)")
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
		private := l.addAsUser(l.a, "private", 1)
		small := l.addAsUser(l.a, "small", 2)
		ofManualNode := l.addAsUser(l.c, "manual", 3)
		l.AwaitSettled()

		command(t, l.b, "failover --yes --except manual,privat", exitUsage, "privat:latest", "nothing was changed")
		command(t, l.b, "status", 0, "Models without failover: 3.")

		const line = "failover --yes --except Private,manual"
		command(t, l.b, line, 0, "Copying 1 model (500 kB)", "--except names it")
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
			wantParts(t, out.String(), "The copies take 1.0 GB on the disk of a, and 5.0 GB on the disk of b.")
		})
	}
}
