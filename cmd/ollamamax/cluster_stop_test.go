package main

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestStopSaysThatAModelIsStillGenerating(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Start(1, func(s *clustertest.Setup) { s.Engine.TokenGap = time.Second })[0]
		command(t, a, "config set schedule.aliases.best m", 0)
		ended := make(chan clustertest.Response)
		go func() {
			ended <- a.Ask("POST", "/api/generate", `{"model":"m","prompt":"hi","options":{"num_predict":15}}`)
		}()
		time.Sleep(3 * time.Second)

		tr.run(a, "stop m", 0)
		tr.run(a, "stop best", 0)
		<-ended
		c.Load("m", a)
		tr.run(a, "stop m", 0)
	})
}

// wantLoaded requires that b has exactly these versions loaded after a minute.
func (l *library) wantLoaded(digests ...string) {
	l.t.Helper()
	time.Sleep(time.Minute)

	var got []string
	for _, loaded := range l.b.View().SelfNode().Loaded {
		got = append(got, loaded.Digest)
	}
	if !slices.Equal(got, digests) {
		l.t.Errorf("b has loaded %.8s, want %.8s", got, digests)
	}
}

// loadBothVersions leaves two versions of m loaded on b for ever, and returns the digest of the new one.
func (l *library) loadBothVersions() (digest string) {
	const pin = `{"model":"m","keep_alive":-1}`
	l.publish("m", 1)
	command(l.t, l.a, "pull m --nodes b", 0)
	l.a.Ask("POST", "/api/generate", pin)

	digest = l.publish("m", 2)
	command(l.t, l.a, "update", 0)
	l.a.Ask("POST", "/api/generate", pin)
	l.Await("both versions to be loaded", func() bool { return len(l.b.View().SelfNode().Loaded) == 2 })
	return digest
}

func TestAnUpdateUnloadsTheOldVersionOfAPreloadedModel(t *testing.T) {
	for name, row := range map[string]struct {
		configured []string
		flag       string
	}{
		"by its placement":     {flag: "--preload"},
		"by the configuration": {configured: []string{"m"}, flag: "--preload=false"},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLibrary(t, func(l *library) {
				first := l.publish("m", 1)
				command(l.t, l.a, "pull m --nodes b", 0)
				command(l.t, l.a, "place m "+row.flag, 0)
				l.wantLoaded(first)

				second := l.publish("m", 2)
				command(l.t, l.a, "update", 0)
				l.wantLoaded(second)
			}, func(s *clustertest.Setup) { s.Config.Models.Preload = row.configured })
		})
	}

	t.Run("if the new version was loaded first", func(t *testing.T) {
		simulateLibrary(t, func(l *library) {
			second := l.loadBothVersions()
			command(l.t, l.a, "place m --preload", 0)
			l.wantLoaded(second)
		})
	})
}

func TestStopUnloadsEveryVersionOfAModel(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.loadBothVersions()
		command(l.t, l.a, "stop m", 0)
		l.wantLoaded()
	})
}
