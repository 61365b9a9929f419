package gateway

import (
	"cmp"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const pirate = `{"system":"Be a pirate.","model_info":{"general.architecture":"x","x.context_length":32768}}`

// besideSleeper returns a gateway that caches descriptions, and the only node with the model m. That node is still awake.
func besideSleeper(t *testing.T, response func() (*http.Response, error)) (*holders, *cluster.Node) {
	b := ollamaWith("b", "m:latest", "1")
	b.Sleep = &cluster.Sleep{WakeSeconds: 60}
	h := newHolders(t, withoutEngine("a"), b, ollamaWith("c", "other:latest", "2"))
	h.response = func(string, *http.Request) (*http.Response, error) { return response() }
	return h, b
}

func TestASleepersModelIsDescribedWithoutWakingIt(t *testing.T) {
	for name, c := range map[string]struct {
		body   string
		change func(*cluster.Node)
		want   string // a part of the response; "": status 503
	}{
		"a chat UI":        {want: pirate},
		"Ollama's CLI":     {body: `{"model":"","system":"","template":"","verbose":false,"options":null,"name":"m"}`, want: pirate},
		"verbose":          {body: `{"model":"m","verbose":true}`, want: pirate},
		"a system prompt":  {body: `{"model":"m","system":"x"}`},
		"options":          {body: `{"model":"m","options":{"seed":1}}`},
		"another field":    {body: `{"model":"m","all_manifests":true}`},
		"a changed model":  {change: func(n *cluster.Node) { n.Models[0].Digest = "3" }, want: "until b is back"},
		"a changed engine": {change: func(n *cluster.Node) { n.Engine.Version = "9" }, want: "until b is back"},
		"a smaller window": {
			change: func(n *cluster.Node) { n.Models[0].Context = 16384 },
			want:   pirate,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, b := besideSleeper(t, func() (*http.Response, error) { return respond(200, pirate), nil })
				h.g.refreshShows(t.Context())
				if c.change != nil {
					c.change(b)
				}
				v := cluster.NewView("a", time.Time{}, []*cluster.Node{withoutEngine("a"), nodeAsleep(b)})
				h.g.deps.View = func() *cluster.View { return v }
				h.g.refreshShows(t.Context())
				w := do(h, "POST", "/api/show", cmp.Or(c.body, `{"model":"m"}`), "X-Deadline", "5s")
				if len(h.woken) > 0 || (w.Code == 503) != (c.want == "") || !strings.Contains(w.Body.String(), c.want) {
					t.Errorf("woke %v: %d %s", h.woken, w.Code, w.Body)
				}
			})
		})
	}
}

func TestASleepersModelIsDescribedInOpenAIsForm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHolders(t, withoutEngine("a"), nodeAsleep(ollamaWith("b", "m:latest", "1")))
		w := do(h, "GET", "/v1/models/m", "", "X-Deadline", "5s")
		if len(h.woken) > 0 || w.Body.String() != `{"id":"m"}` {
			t.Errorf("woke %v: %d %s", h.woken, w.Code, w.Body)
		}
	})
}

func TestOnlyASleeperIsAskedForDescriptionsAndOnlyUntilItResponds(t *testing.T) {
	for _, status := range []int{200, 500} {
		synctest.Test(t, func(t *testing.T) {
			calls := 0
			h, _ := besideSleeper(t, func() (*http.Response, error) {
				calls++
				if calls == 1 {
					return refusedDial(nil)
				}
				return respond(status, pirate), nil
			})
			cacheShows(t, h, t.TempDir())
			time.Sleep(time.Hour)
			synctest.Wait()
			if h.who() != "bb" {
				t.Errorf("status %d: asked %q", status, h.who())
			}
		})
	}
}

func cacheShows(t *testing.T, h *holders, dir string) {
	h.g.deps.Scratch = dir
	changed := make(chan struct{})
	go h.g.CacheShows(t.Context(), changed)
	changed <- struct{}{}
	synctest.Wait()
}

func TestASleepersDescriptionOutlivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, b := besideSleeper(t, func() (*http.Response, error) { return respond(200, pirate), nil })
		dir := t.TempDir()
		cacheShows(t, h, dir)
		h = newHolders(t, withoutEngine("a"), nodeAsleep(b))
		cacheShows(t, h, dir)
		if w := do(h, "POST", "/api/show", `{"model":"m"}`); len(h.woken) > 0 || w.Body.String() != pirate {
			t.Errorf("woke %v: %d %s", h.woken, w.Code, w.Body)
		}
	})
}
