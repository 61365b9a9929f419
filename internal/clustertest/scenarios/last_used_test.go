package scenarios

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// modelAt returns a model from a node's /api/v1/models.
func modelAt(n *clustertest.Node, name string) gjson.Result {
	return gjson.Get(n.Ask("GET", "/api/v1/models", "").Body, `models.#(name=="`+name+`:latest")`)
}

// wantLastUse checks when a node says that a model was last used. The zero time stands for unknown.
func wantLastUse(t *testing.T, n *clustertest.Node, name string, want time.Time) {
	t.Helper()
	got := modelAt(n, name).Get("last_used")
	if got.Exists() == want.IsZero() || got.Time().Sub(want).Abs() > 2*time.Minute {
		t.Errorf("%s says that %s was last used at %q, want %v", n.Name, name, got, want)
	}
}

func TestTheLastUseOfAModelOutlivesRestartsAndItsNodesAbsence(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Only("b", clustertest.Models("asked", "direct", "unused")))
		a, b := nodes[0], nodes[1]
		asked := time.Now()
		servedBy(t, "b", a.Generate("asked", "x"))
		time.Sleep(10 * time.Minute)
		direct := time.Now()
		askEngine(b, "POST", "/api/generate", `{"model":"direct","prompt":"x","options":{"num_predict":1}}`)
		time.Sleep(10 * time.Minute)
		expect(t, http.StatusOK, a.Ask("POST", "/api/show", `{"model":"unused"}`))
		expect(t, http.StatusOK, a.Ask("POST", "/api/generate", `{"model":"unused","keep_alive":0}`))
		check := func() {
			t.Helper()
			time.Sleep(time.Minute)
			wantLastUse(t, a, "asked", asked)
			wantLastUse(t, a, "direct", direct)
			wantLastUse(t, a, "unused", time.Time{})
		}
		check()
		b.Kill()
		b.Start()
		check()
		b.Kill()
		check()
		a.Restart()
		check()
	})
}

func TestASelfTestIsNoUseOfAModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(2)[0]
		if r := a.Ask("POST", "/api/v1/selftest", "{}"); !strings.Contains(r.Body, `"failed":0`) {
			t.Fatalf("the self-test: %v", r)
		}
		time.Sleep(10 * time.Minute)
		wantLastUse(t, a, "m", time.Time{})
	})
}

func TestAPreloadIsNoUseOfAModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add(func(s *clustertest.Setup) { s.Config.Models.Preload = []string{"m"} })
		c.Await("the preload", func() bool { return hasLoadedModel(a) })
		time.Sleep(10 * time.Minute)
		a.Restart()
		time.Sleep(10 * time.Minute)
		wantLastUse(t, a, "m", time.Time{})
	})
}

func TestASpeedProbeIsNoUseOfAModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, slow := fastAndSlow(c)
		askUntilProbed(t, c, fast, slow)
		time.Sleep(10 * time.Minute)
		if used := modelAt(fast, "m").Get("replicas.#(last_used)#.node").Raw; used != `["a"]` {
			t.Errorf("the model was used on %s", used)
		}
	})
}

func TestAModelThatStaysLoadedCausesNoWrites(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add()
		used := time.Now()
		askEngine(a, "POST", "/api/generate", `{"model":"m","keep_alive":-1}`)
		time.Sleep(10 * time.Minute)
		file := filepath.Join(a.Config.Node.DataDir, "last-used.json")
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		wantLastUse(t, a, "m", used)
		if _, err := os.Stat(file); err == nil {
			t.Error("an idle node has written the file again")
		}
	})
}

func TestAReplicaTellsWhatItSharesWithOtherModelsOfItsNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const weights = 1 << 16
		a := c.Start(2, func(s *clustertest.Setup) {
			s.Engine.Folder = t.TempDir()
			for _, name := range []string{"m", "twin"}[:s.Index+1] {
				if _, err := enginetest.WriteModel(s.Engine.Folder, name, weights, 1); err != nil {
					t.Fatal(err)
				}
			}
		})[0]
		time.Sleep(time.Minute)
		m := modelAt(a, "m")
		alone, beside := m.Get(`replicas.#(node=="a")`), m.Get(`replicas.#(node=="b")`)
		if alone.Get("shared_size").Exists() || beside.Get("shared_size").Int() != beside.Get("size").Int() {
			t.Errorf("the model is %s", m)
		}
	})
}
