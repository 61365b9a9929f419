package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestANewPCGetsTheModelInUseAndOneCommandForTheOthers(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		t := l.t
		l.publish("used", 1)
		command(t, l.a, "pull used", 0)
		l.addAsUser(l.a, "mine", 2)
		l.addAsUser(l.b, "yours", 3)
		wantStatus(t, l.a.Generate("used", "x"), 200)
		time.Sleep(news)

		// These are the steps of `install --join`.
		pc := l.Add(clustertest.Models(), clustertest.GPU(24), func(s *clustertest.Setup) {
			s.Alone = true
			s.Config.Node.Name = "pc"
			s.Engine.Folder = t.TempDir()
			s.Config.Engine.ModelsDir = s.Engine.Folder
		})
		if _, err := joinerWith(&questions{out: t.Output()}, "").Join(t.Context(), pc.API(), l.Token()); err != nil {
			t.Fatal(err)
		}
		var said strings.Builder
		printMissingModels(t.Context(), &said, pc.API(), pc.Status())

		const advice = "`ollamamax place mine:latest yours:latest --also pc"
		if !strings.Contains(said.String(), advice) {
			t.Errorf("the join says %q, want %s", &said, advice)
		}
		l.AwaitSettled()
		command(t, l.a, "doctor", 0, "ok    pc: ", "2 models", advice)
		wantStatus(t, l.b.Ask("GET", "/api/v1/doctor", ""), 200, advice)

		command(t, l.a, "place mine --nodes a pc", 2, "MODEL")
		command(t, l.a, "place mine yours --also pc --replicas 1", 2, "MODEL")
		command(t, l.a, "place mine typo yours --also pc", 1, "mine ", "yours ", "typo")
		l.Await("pc to have all three models", func() bool {
			return heldBy(l.a, "mine") == "a pc" && heldBy(l.a, "yours") == "b pc" && strings.Contains(heldBy(l.a, "used"), "pc")
		})
		if got := command(t, l.a, "doctor", 0); strings.Contains(got, "--also pc") {
			t.Errorf("doctor says %q, want no warning about the new node", got)
		}
	}, clustertest.GPU(8), func(s *clustertest.Setup) { s.Engine.Now = time.Now })
}
