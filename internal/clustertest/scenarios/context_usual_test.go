package scenarios

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestTheNextLoadTakesTheUsualWindow(t *testing.T) {
	const usual, ollamas = 32768, 4096
	pause := func() { time.Sleep(time.Minute) }
	editClaims := func(old, replacement string) func(*testing.T, *clustertest.Node) {
		return func(t *testing.T, n *clustertest.Node) {
			n.Stop()
			file := filepath.Join(n.Config.Node.DataDir, datadir.Loaded)
			text, err := os.ReadFile(file)
			if err != nil || !strings.Contains(string(text), old) {
				t.Fatalf("got %s and %v, want a file with %s", text, err, old)
			}
			if err := os.WriteFile(file, []byte(strings.Replace(string(text), old, replacement, 1)), 0o600); err != nil {
				t.Fatal(err)
			}
			n.Start()
		}
	}

	for name, tc := range map[string]struct {
		night func(*testing.T, *clustertest.Node)
		want  int
	}{
		"after an expiry": {func(*testing.T, *clustertest.Node) {}, usual},
		"after a reboot in which Ollama stops first": {func(_ *testing.T, n *clustertest.Node) {
			n.StopEngine()
			pause()
			n.Restart()
			pause()
			n.StartEngine()
		}, usual},
		"after a reboot in which the node stops first": {func(_ *testing.T, n *clustertest.Node) {
			n.Stop()
			n.StopEngine()
			n.StartEngine()
			n.Start()
		}, usual},
		"after Windows' Fast Startup": {func(_ *testing.T, n *clustertest.Node) {
			n.StopEngine()
			pause()
			n.Suspend()
			time.Sleep(time.Hour)
			n.Resume()
			time.Sleep(10 * time.Minute)
			n.StartEngine()
		}, usual},
		"beside a game": {func(_ *testing.T, n *clustertest.Node) { n.Engine.TakeVRAM(4 << 30) }, 18432},
		"with a lower maximum": {func(_ *testing.T, n *clustertest.Node) {
			n.Config.Context.Max = 16384
			n.Restart()
		}, 16384},
		"not after a restart of Ollama alone": {func(_ *testing.T, n *clustertest.Node) {
			n.StopEngine()
			pause()
			n.StartEngine()
		}, ollamas},
		"not after a stop": {func(t *testing.T, n *clustertest.Node) {
			expect(t, 200, n.Ask("POST", "/api/generate", `{"model":"m","keep_alive":0}`))
		}, ollamas},
		"not on another GPU":    {editClaims(`"vram":`, `"vram":1`), ollamas},
		"not if it is negative": {editClaims(`"tokens":`, `"tokens":-`), ollamas},
		"not if it is absurd":   {editClaims(`"tokens":`, `"tokens":99`), ollamas},
		"not if it is damaged":  {editClaims(`"tokens":`, `"tokens"`), ollamas},
		"not after a week":      {editClaims(`"needed_at":"2`, `"needed_at":"1`), ollamas},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, onGPU(12))[0]
				expectReadWhole(t, n, 100)
				expectReadWhole(t, n, 20000)
				time.Sleep(10 * time.Minute)
				tc.night(t, n)
				time.Sleep(10 * time.Second)

				before := len(windowsOf(n))
				expectReadWhole(t, n, 100)
				expectReadWhole(t, n, tc.want/200*100)
				if got := windowsOf(n)[before:]; !slices.Equal(got, []int{tc.want}) {
					t.Errorf("got loads with the windows %v, want only %d", got, tc.want)
				}
			})
		})
	}
}

func TestAUsualWindowThatAnotherModelEvictsCostsOneLoad(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, onGPU(12))[0]
		expectReadWhole(t, n, 100)
		expectReadWhole(t, n, 20000)
		time.Sleep(10 * time.Minute)

		before := len(n.Engine.Loads())
		for range 4 {
			expectReadWhole(t, n, 100)
			expect(t, 200, n.Generate("other", "Hello"))
			time.Sleep(news)
		}
		if loads := n.Engine.Loads()[before:]; len(loads) > 3 {
			t.Errorf("got the loads %+v, want one more than Ollama's two", loads)
		}
	})
}

func TestAUsualWindowShrinksOnlyIfItIsInAnotherModelsWay(t *testing.T) {
	for name, tc := range map[string]struct {
		others    []string
		maxLoaded int
		shrinks   bool
	}{
		"it expires beside a model that fits":   {[]string{"tiny"}, 3, false},
		"Ollama's limit evicts a third model":   {[]string{"tiny", "small"}, 2, false},
		"a model evicts it that evicts any":     {[]string{"huge"}, 3, false},
		"one other model evicts a third for it": {[]string{"small", "medium"}, 3, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, onGPU(16), func(s *clustertest.Setup) {
					s.Engine.Models = s.Engine.Models[:1]
					for name, gib := range map[string]int64{"tiny": 1, "small": 3, "medium": 4, "huge": 12} {
						s.Engine.Models = append(s.Engine.Models, enginetest.Model{Name: name, Size: gib << 30, PerToken: 1 << 10})
					}
					s.Engine.MaxLoadedModels = tc.maxLoaded
				})[0]
				expectReadWhole(t, n, 100)
				expectReadWhole(t, n, 20000)
				time.Sleep(10 * time.Minute)

				// Ollama evicts the model with the shortest keep-alive.
				expect(t, 200, n.Ask("POST", "/api/chat", longChat(100, `"keep_alive":"6m",`)))
				for _, other := range tc.others {
					time.Sleep(2 * time.Minute)
					expect(t, 200, n.Generate(other, "Hello"))
				}
				time.Sleep(20 * time.Minute)

				expectReadWhole(t, n, 100)
				if got := windowsOf(n); (got[len(got)-1] < 32768) != tc.shrinks {
					t.Errorf("got the windows %v; want the last one to be smaller: %t", got, tc.shrinks)
				}
			})
		})
	}
}

func TestAPinningRequestGetsNoUsualWindow(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, onGPU(12))[0]
		expectReadWhole(t, n, 100)
		expectReadWhole(t, n, 20000)
		time.Sleep(10 * time.Minute)

		expect(t, 200, n.Ask("POST", "/api/chat", longChat(100, `"keep_alive":-1,`)))
		if got := windowsOf(n); got[len(got)-1] != 4096 {
			t.Errorf("got loads with the windows %v, want Ollama's default at last", got)
		}
	})
}

func TestTheLastDefaultIsTrustedUnlessOllamaAloneHasRestarted(t *testing.T) {
	for name, tc := range map[string]struct {
		restartsNode bool
		want         []int
	}{
		"a reboot":     {true, []int{16384}},
		"Ollama alone": {false, []int{4096, 16384}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, onGPU(12))[0]
				expectReadWhole(t, n, 100)
				time.Sleep(10 * time.Minute)

				n.StopEngine()
				time.Sleep(time.Minute)
				if tc.restartsNode {
					n.Restart()
				}
				n.StartEngine()
				time.Sleep(10 * time.Second)

				expectReadWhole(t, n, 9000)
				if got := windowsOf(n)[1:]; !slices.Equal(got, tc.want) {
					t.Errorf("got loads with the windows %v, want %v", got, tc.want)
				}
			})
		})
	}
}
