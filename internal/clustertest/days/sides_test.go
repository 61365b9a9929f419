package days_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// night is longer than anything that a node remembers for hours. The machines are off meanwhile, because an idle node costs CPU time.
const night = 7 * time.Hour

// side is Ollama alone, or the nodes with their Ollamas.
type side interface {
	// engines returns the Ollama of each machine. The clients and the games are on the first.
	engines() []ollama
	post(ctx context.Context, c call) clustertest.Response
	passNight()
}

// ollama is the fake engine, or a real Ollama.
type ollama interface {
	http.Handler
	Stats() enginetest.Stats
	Loads() []enginetest.Load
	FreeVRAM() int64
	TakeVRAM(bytes int64)
}

func playAlone(t *testing.T, h *household, trace io.Writer) (costs [days]cost) {
	fmt.Fprintf(trace, "== Ollama alone, with %d GiB\n", h.vramGiB)
	synctest.Test(t, func(t *testing.T) {
		costs = play(t, h, ollamaAlone{enginetest.New(h.engineConfig())}, trace)
	})
	return costs
}

func playThroughNode(t *testing.T, h *household, trace io.Writer) (costs [days]cost) {
	fmt.Fprintf(trace, "== Through a node, with %d GiB\n", h.vramGiB)
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.New(h.firstMachine)
		h.takeVRAM(pc.Engine, 0)
		pc.Start()
		switch h.kind {
		case slowSecond:
			c.Add(h.slowMachine)
		case fastSecond:
			c.Add(h.fastMachine)
		}
		if h.hasLaptop {
			c.Add(laptop)
		}

		c.AwaitSettled()
		costs = play(t, h, nodes(c.Nodes()), trace)
	})
	return costs
}

func (h *household) engineConfig() enginetest.Config {
	return enginetest.Config{
		Models: h.modelsOf(h.sessions()), Slots: h.slots, MaxLoadedModels: 3, Truncates: true,
		GPU: &enginetest.GPU{VRAM: h.vramGiB << 30, RAM: 28 << 30, Timed: true, Unified: h.kind == unifiedMemory},
	}
}

func (h *household) firstMachine(s *clustertest.Setup) {
	switch h.kind {
	case unifiedMemory:
		clustertest.Mac(h.vramGiB)(s)
	case unknownVRAM:
		s.Machine = machinetest.New(s.Config.Node.Name, "linux", "amd64", 32).Disk(500).PCI("0000:01:00.0", "0x8086", "xe").System()
	default:
		clustertest.GPU(h.vramGiB)(s)
	}
	s.Engine = h.engineConfig()
}

// slowMachine has no GPU. It generates 12 times slower than the first machine, and processes prompts 48 times slower.
func (h *household) slowMachine(s *clustertest.Setup) {
	s.Engine = h.engineConfig()
	s.Engine.GPU.VRAM = 0
	s.Engine.GPU.RAM = 56 << 30

	// The engine itself is six times slower on a CPU.
	for i, m := range s.Engine.Models {
		s.Engine.Models[i].Pace = m.Pace.SlowedBy(2)
		s.Engine.Models[i].Pace.Prefill /= 4
	}
}

// fastMachine has 24 GiB of VRAM, and is twice as fast as the first machine.
func (h *household) fastMachine(s *clustertest.Setup) {
	const vramGiB = 24
	clustertest.GPU(vramGiB)(s)
	s.Engine = h.engineConfig()
	s.Engine.GPU.VRAM = vramGiB << 30
	for i, m := range s.Engine.Models {
		s.Engine.Models[i].Pace = m.Pace.SlowedBy(0.5)
	}
}

// laptop is only an entry node.
func laptop(s *clustertest.Setup) { s.Engine.Models = []enginetest.Model{{Name: "unrelated"}} }

// takeVRAM gives the desktop its VRAM, and a game as much of its own as is free. On a Mac, they use the RAM that is left to the CPU.
func (h *household) takeVRAM(engine ollama, game int64) {
	if h.kind != unifiedMemory {
		engine.TakeVRAM(desktopVRAM + min(game, engine.FreeVRAM()))
	}
}

type ollamaAlone struct{ engine ollama }

func (o ollamaAlone) engines() []ollama { return []ollama{o.engine} }

func (o ollamaAlone) post(ctx context.Context, c call) clustertest.Response {
	w := httptest.NewRecorder()
	o.engine.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, c.path, strings.NewReader(c.body)))
	return clustertest.Response{Status: w.Code, Body: w.Body.String()}
}

func (o ollamaAlone) passNight() {
	unloadAll(o.engine)
	time.Sleep(night)
}

type nodes []*clustertest.Node

func (all nodes) engines() (engines []ollama) {
	for _, n := range all {
		engines = append(engines, n.Engine)
	}
	return engines
}

func (all nodes) post(ctx context.Context, c call) clustertest.Response {
	entry := all[0]
	if c.fromLaptop {
		entry = all[len(all)-1]
	}
	return entry.AskContext(ctx, http.MethodPost, c.path, c.body)
}

func (all nodes) passNight() {
	for _, n := range slices.Backward(all) {
		n.Stop()
		n.StopEngine()
		unloadAll(n.Engine)
	}
	time.Sleep(night)

	for _, n := range all {
		n.StartEngine()
		n.Start()
	}
	time.Sleep(20 * time.Second)
}

// unloadAll unloads the models as a shutdown does, even a pinned one.
func unloadAll(engine ollama) {
	for _, model := range []string{mainModel, secondModel, taskModel, embedder} {
		unload := call{path: "/api/generate", body: fmt.Sprintf(`{"model":%q,"keep_alive":0}`, model)}
		ollamaAlone{engine}.post(context.Background(), unload)
	}
}
