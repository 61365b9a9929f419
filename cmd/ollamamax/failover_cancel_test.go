package main

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// slowCopies makes the copy of one model take about a minute.
func slowCopies(s *clustertest.Setup) {
	s.Config.Models.Bandwidth = 100_000
	s.Config.Node.AlwaysOn = "on"
}

func manualC() clustertest.Option {
	return clustertest.Only("c", func(s *clustertest.Setup) { s.Config.Models.Manual = true })
}

func (l *library) writeLarge(folder, name string) (digest string) {
	digest, err := enginetest.WriteModel(folder, name, 6<<20, 1)
	if err != nil {
		l.t.Fatal(err)
	}
	return digest
}

// beginOfferedCopy gives a an original, and returns while the offer copies it to b.
func (l *library) beginOfferedCopy(name string) (digest string) {
	digest = l.writeLarge(l.folders["a"], name)
	l.Await("the original", func() bool { return l.digestOn(l.a, name) == digest })
	l.AwaitSettled()
	wantStatus(l.t, l.a.Ask("POST", failoverPath, `{"copies":{"`+name+`":"b"}}`), 200, `"to":"b"`)
	time.Sleep(5 * time.Second)
	command(l.t, l.a, "transfers", 0, name)
	return digest
}

func TestACopyThatIsCancelledWhileItsTargetIsOffStaysStopped(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.beginOfferedCopy("mine")
		l.b.PowerOff()
		time.Sleep(time.Minute)
		said := command(l.t, l.a, "cancel mine", 0)

		l.b.Start()
		time.Sleep(4 * time.Minute)
		if got := l.digestOn(l.b, "mine"); got != "" {
			l.t.Errorf("got the replica %.8s on b, want none after a cancel that said %q", got, said)
		}
	}, slowCopies, manualC())
}

func TestACancelledCopyIsOfferedAgain(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		l.beginOfferedCopy("library")
		tr.run(l.a, "cancel library", 0)
		tr.run(l.a, "failover", 0)
	}, slowCopies, manualC())
}
