package home_test

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

type machine struct {
	*clustertest.Node
	habits
	gpuPercent atomic.Int32

	started, played time.Time
	cutOff          bool // a partition separates it from the NAS
	wokenUntil      int

	lastPacket time.Time
	prompted   bool // a prompt began the current series of Wake-on-LAN packets

	held   []string        // the models at the last check
	copied map[string]bool // since the model's last pull
}

func (h *home) install() {
	for _, name := range registryModels {
		h.writeModel(h.cluster.Registry().Dir, name)
	}
	for _, habits := range h.habits {
		m := &machine{habits: habits, copied: map[string]bool{}}
		m.Node = h.cluster.New(func(s *clustertest.Setup) { h.setUp(m, s) })
		m.OnWakePacket = func(from *clustertest.Node) { h.packets <- packet{from, m, time.Now()} }
		m.held = m.models()
		h.machines = append(h.machines, m)
	}
	h.nas = h.machines[0]
	h.turnOn(h.machines[h.founder])
	for _, m := range h.machines {
		h.cluster.Leader()
		h.turnOn(m)
	}
	time.Sleep(electionTime)
	h.change(h.nas, http.MethodPost, "/api/v1/keys", api.KeyRequest{User: "family"}, &h.family)
	h.pull(h.machines[1], registryModels[0])
}

func (h *home) setUp(m *machine, s *clustertest.Setup) {
	name, cfg := h.name(s.Index), &s.Config
	cfg.Node.Name = name
	cfg.Models.Mirror, cfg.Models.RepairAfter = h.cluster.Registry().URL, h.repairAfter
	cfg.Access.Mode = config.AccessRequired
	cfg.Sleep.Wake = m.kind == wakeable
	s.Engine = enginetest.Config{Slots: 2, Folder: filepath.Join(s.Dir, "models"), TokenGap: 100 * time.Millisecond}
	h.writeModel(s.Engine.Folder, ownModel(name))

	computer := machinetest.New(name, "linux", "amd64", 32).Disk(500)
	switch m.kind {
	case laptop:
		computer.Write("sys/class/power_supply", "BAT0/type", "Battery", "BAT0/status", "Full")
	case desktop, wakeable:
		s.Engine.TokenGap /= 10
		cfg.Schedule.Availability.NotAboveGPUPercent = 50
		computer.PCI("0000:01:00.0", "0x10de", "nvidia").Install("nvidia-smi", func(context.Context) (string, error) {
			return fmt.Sprintf("GPU-1, NVIDIA GeForce RTX 4090, 24576, 24000, %d, 33\n", m.gpuPercent.Load()), nil
		})
	}
	s.Machine = computer.System()
}

func (h *home) running() []*machine {
	return slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return !m.Running() })
}

func (h *home) followHabits() {
	for _, m := range h.machines {
		switch {
		case m.kind == server:
		case during(m.on, h.now) || h.now < m.wokenUntil:
			h.turnOn(m)
		case m.Running():
			h.turnOff(m)
		}
		h.followGames(m)
	}
	if slices.Contains(h.reboots, h.now) {
		h.nas.Stop()
		h.turnOn(h.nas)
		h.leaderLeft = time.Now()
		h.reached["machine: the NAS rebooted"]++
	}
}

func (h *home) followGames(m *machine) {
	if !during(m.games, h.now) {
		m.gpuPercent.Store(0)
		return
	}
	if m.gpuPercent.Load() == 0 {
		h.logf("a game begins on %s", m.Name)
		h.reached["machine: game"]++
	}
	m.gpuPercent.Store(97)
	m.played = time.Now()
}

func (h *home) turnOn(m *machine) {
	if !m.Running() {
		m.Start()
		m.started = time.Now()
	}
}

func (h *home) turnOff(m *machine) {
	h.checkFaults(m)
	if m.View().Leader == m.ID() {
		h.leaderLeft = time.Now()
	}
	if m.kind == office {
		m.Stop()
		h.reached["machine: shut down"]++
	} else {
		h.reached["machine: suspended"]++
	}
	m.PowerOff()
}
