package models

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// failingFor is the transport of an engine whose requests to the mirror fail for a while, if their path has a text.
type failingFor struct {
	http.RoundTripper
	path, text string
	until      time.Time
}

func (f failingFor) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.Contains(r.URL.Path, "/library/m/"+f.path) && time.Now().Before(f.until) {
		return nil, errors.New(f.text)
	}
	return f.RoundTripper.RoundTrip(r)
}

func TestTheNodeTakesOverOnlyFromAnOllamaThatCannotReadTheRegistry(t *testing.T) {
	const refused = "dial tcp: connect: connection refused"
	for name, c := range map[string]struct {
		path, text       string
		lasts            time.Duration
		fails, takesOver bool
	}{
		"a refusal":             {path: "blobs", text: "this model requires MLX support", lasts: time.Minute, fails: true},
		"a short outage":        {path: "blobs", text: refused, lasts: 4 * time.Minute},
		"a long outage":         {path: "blobs", text: refused, lasts: 7 * time.Minute, fails: true},
		"no redirect":           {path: "blobs", text: "http: no Location header in response", lasts: time.Hour, takesOver: true},
		"a mirror out of reach": {path: "manifests", text: refused, lasts: time.Hour, takesOver: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a")
				var byNode atomic.Int32
				a := g.countBlobs(&byNode)[0]
				a.stop()
				a.proxy = failingFor{a.proxy, c.path, c.text, time.Now().Add(c.lasts)}
				g.open(a)
				g.lead(a)
				g.publish("m", some(3000, 1), some(300, 2))

				err := a.pullHere("m")
				if (err != nil) != c.fails || (c.fails && !strings.HasSuffix(err.Error(), c.text)) {
					t.Errorf("the pull ends with %v, want Ollama's error: %t", err, c.fails)
				}
				if got := byNode.Load() > 0; got != c.takesOver {
					t.Errorf("the node has taken over: %t, want %t", got, c.takesOver)
				}
			})
		})
	}
}

func TestAPullThatCannotKeepToTheLimitSaysSo(t *testing.T) {
	for name, c := range map[string]struct {
		private      string
		reserve      int64
		limitAfter   time.Duration
		wantWarnings int
	}{
		"a public model":               {private: "nothing"},
		"a private model":              {private: "/", wantWarnings: 1},
		"private files":                {private: "/blobs/", wantWarnings: 1},
		"a small disk":                 {private: "nothing", reserve: 1 << 62, wantWarnings: 1},
		"a new limit":                  {private: "nothing", limitAfter: 2 * time.Second},
		"a new limit and a small disk": {private: "nothing", limitAfter: 2 * time.Second, reserve: 1 << 62, wantWarnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a")
				g.cfg.DiskReserveBytes = c.reserve
				a := g.guarded(refuses(http.StatusUnauthorized, c.private))[0]
				g.publish("m", some(300_000, 1), some(300, 2))
				g.registry.Set(registrytest.Faults{BytesPerSecond: 30_000})
				time.AfterFunc(c.limitAfter, func() { limitDownloads(1e6, a) })
				time.Sleep(time.Millisecond)

				warning, err := a.pullWarning("m")
				if err != nil || strings.Count(warning, "models.download_bandwidth") != c.wantWarnings {
					t.Errorf("got %q and %v, want %d warnings about the limit", warning, err, c.wantWarnings)
				}
			})
		})
	}
}
