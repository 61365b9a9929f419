package conformance

import (
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// Each Ollama holds these models. installation.writeModels gives the real ones the same sizes.
const (
	large   = "large"   // 8B parameters
	medium  = "medium"  // 1.5B parameters
	tiny    = "tiny"    // has a temperature of 0
	limited = "limited" // like tiny, with a num_ctx of limitedContext
	warm    = "warm"    // like tiny, with a temperature of 1

	limitedContext = 1024
	trainedContext = 131072
)

var fakeModels = []enginetest.Model{
	{Name: large, Size: 4418 << 20, PerToken: 128 << 10},
	{Name: medium, Size: 868 << 20, PerToken: 28 << 10},
	{Name: tiny, Size: 40 << 20, PerToken: 8 << 10},
	{Name: limited, Size: 40 << 20, PerToken: 8 << 10, NumCtx: limitedContext},
	{Name: warm, Size: 40 << 20, PerToken: 8 << 10, Temperature: 1},
}

// fakeEngine adds what the checks need to the fake engine.
type fakeEngine struct{ *enginetest.Server }

func (e fakeEngine) loads() int { return int(e.Stats().Loads) }

func (e fakeEngine) killRunners() {
	e.SetFault(enginetest.Fault{Kind: enginetest.FaultError500, After: 1})
}

func startFake(t *testing.T, m machine, version string) *ollama {
	engine := enginetest.New(enginetest.Config{
		Version:   version,
		Models:    pacedModels(),
		GPU:       &enginetest.GPU{VRAM: m.vramMiB << 20, RAM: 28 << 30, Timed: m.vramMiB == 0},
		Context:   m.contextLength,
		Slots:     m.numParallel,
		Truncates: true,
		Sampling:  true,
		Length:    endless,
		TokenGap:  time.Millisecond,
	})
	server := httptest.NewServer(engine)
	t.Cleanup(server.Close)
	return &ollama{t: t, url: server.URL, engine: fakeEngine{engine}}
}

// pacedModels returns the models with the speed that they have on a machine without a GPU.
func pacedModels() (all []enginetest.Model) {
	for _, m := range fakeModels {
		m.Pace.TokenGap = time.Millisecond
		all = append(all, m)
	}
	return all
}
