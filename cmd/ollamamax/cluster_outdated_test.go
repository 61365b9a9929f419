package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAnOutdatedOllamaServesButKeepsAReplacedVersionLoaded(t *testing.T) {
	outdated := func(s *clustertest.Setup) { s.Engine.Version = enginetest.OutdatedVersion }
	simulateLibrary(t, func(l *library) {
		first := l.publish("m", 1)
		command(l.t, l.a, "pull m --nodes b", 0)
		wantServed(l.t, l.a, "m", l.b)
		l.publish("m", 2)
		command(l.t, l.a, "update", 0)

		command(l.t, l.b, "drain --for 3h", 0)
		time.Sleep(time.Minute)
		b := l.b.View().SelfNode()
		if len(b.Loaded) != 1 || b.Loaded[0].Digest != first {
			l.t.Errorf("b has loaded %v, want only the old version", b.Loaded)
		}
		if why := strings.Join(b.StillLoaded, " "); !strings.Contains(why, "too old") {
			l.t.Errorf("got the reason %q, want the age of b's Ollama", why)
		}
	}, clustertest.Only("b", outdated))
}
