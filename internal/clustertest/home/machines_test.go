package home_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

type machine struct {
	*clustertest.Node
	habits
	gpuPercent atomic.Int32

	started, played time.Time // started also counts a resume and a return
	term            uint64    // of the leader that it followed at steadySince
	turnedOff       time.Time
	departed        time.Time // from the network, in any way
	reservedUntil   time.Time // at the latest, because of a game
	suspended, away bool
	cutOff          bool // a partition separates it from the NAS
	wokenUntil      int
	goOffline       func() // takes the webhook out of its reach
	handedOver      bool   // the other machine of its pair was shut down beside it
	owner

	lastPacket time.Time
	prompted   bool // a prompt began the current series of Wake-on-LAN packets

	held   []string        // the models at the last check
	copied map[string]bool // since the model's last edit

	folder      string    // of its Ollama
	ownDigest   string    // of its ownModel
	steadySince time.Time // see noteSteady; zero if it is not
}

func (m *machine) String() string { return m.Name }

func (h *home) install() {
	for _, name := range registryModels {
		h.models[name] = &model{
			name: name, everServed: map[string]bool{}, everAgreed: map[string]bool{},
			replicas: map[*machine]*replica{}, deletedAt: map[*machine]time.Time{}, promptedAt: map[*machine]time.Time{},
		}
		h.publish(h.models[name])
	}
	for _, habits := range h.habits {
		m := &machine{habits: habits, copied: map[string]bool{}}
		m.Node = h.cluster.New(h.cluster.SeededIdentity(h.seed), func(s *clustertest.Setup) { h.setUp(m, s) })
		m.OnWakePacket = func(from *clustertest.Node) { h.packets <- packet{from, m, time.Now()} }
		m.held = m.models()
		h.machines = append(h.machines, m)
	}
	switch {
	case h.hasNAS():
		h.nas = h.machines[0]
	case len(h.machines) == 1:
		h.reached["home: one machine"]++
	default:
		h.reached["home: a pair"]++
	}
	h.turnOn(h.machines[h.founder])
	for _, m := range h.machines {
		h.cluster.Leader()
		h.turnOn(m)
	}
	time.Sleep(electionTime)
	h.change(h.machines[0], http.MethodPost, "/api/v1/keys", api.KeyRequest{User: "family"}, &h.family)
	h.pull(h.machines[min(1, len(h.machines)-1)], h.models[registryModels[0]], viaNode)
}

func (h *home) setUp(m *machine, s *clustertest.Setup) {
	name, cfg := h.name(s.Index), &s.Config
	cfg.Node.Name = name
	cfg.Models.Mirror, cfg.Models.RepairAfter = h.cluster.Registry().URL, h.repairAfter
	if s.Index == 0 { // none of these may change a replica, wake a machine or raise an alert
		cfg.Models.Pull = []string{registryModels[0], ownModel(name), "mistyped"}
	}
	cfg.Access.Mode = config.AccessRequired
	cfg.Sleep.Wake = m.kind == wakeable
	if m.kind == server && h.namesNAS {
		cfg.Node.AlwaysOn = "on"
		h.reached["home: --always-on"]++
	} else if m.kind == server {
		h.giveUptime(cfg.Node.DataDir)
	}
	cfg.Fault.Webhook = "http://" + webhookAddr
	s.WrapEngine = m.noticePrompts
	s.Engine = enginetest.Config{Slots: 2, MaxLoadedModels: 1 + s.Index%2, Folder: filepath.Join(s.Dir, "models"), TokenGap: 100 * time.Millisecond}
	s.Engine.Now = time.Now
	m.folder = s.Engine.Folder
	m.ownDigest = h.writeModel(s.Engine.Folder, ownModel(name))

	computer := machinetest.New(name, "linux", "amd64", 32).Disk(500)
	switch m.kind {
	case laptop:
		computer.Write("sys/class/power_supply", "BAT0/type", "Battery", "BAT0/status", "Full")
		s.Engine.TokenGap /= 3
	case desktop, standby, wakeable:
		s.Engine.TokenGap /= 10
		cfg.Schedule.Availability.NotAboveGPUPercent = 50
		computer.PCI("0000:01:00.0", "0x10de", "nvidia").Install("nvidia-smi", func(context.Context) (string, error) {
			return fmt.Sprintf("GPU-1, NVIDIA GeForce RTX 4090, 24576, 24000, %d, 33\n", m.gpuPercent.Load()), nil
		})
	}
	s.Machine = computer.System()
}

// giveUptime makes a server one that has run for days. The month would be too short to show that, because models.repair_after is an
// hour or more of its time.
func (h *home) giveUptime(dataDir string) {
	history := fmt.Sprintf(`{"uptime":%d}`, 500*h.repairAfter)
	if err := errors.Join(os.MkdirAll(dataDir, 0o700), os.WriteFile(filepath.Join(dataDir, datadir.Absences), []byte(history), 0o600)); err != nil {
		h.t.Fatal(err)
	}
}

// isUp reports whether the node runs, and its machine is awake.
func (m *machine) isUp() bool { return m.Running() && !m.suspended }

func (m *machine) isAtHome() bool { return m.isUp() && !m.away }

func (h *home) machine(name string) *machine {
	return h.machines[slices.IndexFunc(h.machines, func(m *machine) bool { return m.Name == name })]
}

func (h *home) running() []*machine {
	return slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return !m.isUp() })
}

func (h *home) atHome() []*machine {
	return slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return !m.isAtHome() })
}

func (h *home) followHabits() {
	for _, m := range h.machines {
		switch {
		case h.lacksPower(m):
		case m.kind == server, during(m.on, h.now), h.now < m.wokenUntil:
			h.turnOn(m)
		case m.isUp():
			h.turnOff(m)
		}
		h.setAway(m, m.isUp() && during(m.trips, h.now))
		if slices.Contains(m.restarts, h.now) && m.isUp() {
			h.restart(m)
			h.reached["machine: its node restarted"]++
		}
		h.followGames(m)
	}
	if slices.Contains(h.reboots, h.now) {
		h.restart(h.nas)
		h.reached["machine: the NAS rebooted"]++
	}
}

func (h *home) restart(m *machine) {
	h.noteDeparture(m)
	m.Restart()
	m.unloadSeemedNeedless = false
	m.started = time.Now()
	if m == h.nas {
		h.leaderLeft = time.Now()
	}
}

func (h *home) followGames(m *machine) {
	if !during(m.games, h.now) || !m.isUp() {
		if m.gpuPercent.Swap(0) > 0 && m.isUp() {
			h.checkVRAMIsFree(m)
		}
		return
	}
	if m.gpuPercent.Load() == 0 {
		h.beginGame(m)
	}
	m.gpuPercent.Store(97)
	m.played = time.Now()
	m.reservedUntil = m.played.Add(afterGame)
}

// setAway takes a laptop to the office, where it reaches the webhook but no other node, or brings it home.
func (h *home) setAway(m *machine, away bool) {
	switch {
	case away == m.away:
	case away:
		h.logf("%s leaves the house", m.Name)
		h.noteDeparture(m)
		m.Isolate()
		h.reached["machine: trip"]++
	case m.isUp():
		m.Rejoin()
		m.started = time.Now()
	}
	m.away = away
}

func (h *home) turnOn(m *machine) {
	switch {
	case m.isUp():
		return
	case m.suspended:
		m.Resume()
		m.suspended = false

		// A suspended node cannot see that the game has ended.
		if m.reservedUntil.After(m.turnedOff) {
			m.reservedUntil = m.reservedUntil.Add(time.Since(m.turnedOff))
		}
	default:
		m.Start()
	}
	m.started = time.Now()
	h.goOnline(m)
	h.beginOwnersDay(m)
}

func (h *home) turnOff(m *machine) {
	h.checkFaults(m)
	h.noteDeparture(m)
	switch m.kind {
	case office:
		h.noteShutdown(m)
		m.Stop()
		m.powerOff()
		h.reached["machine: shut down"]++
	case standby:
		m.Standby()
		h.reached["machine: standby"]++
	default:
		m.Suspend()
		h.reached["machine: suspended"]++
	}
	m.suspended = m.kind != office
	m.turnedOff = time.Now()
	m.goOffline()
}

// cutPower also ends a suspend.
func (h *home) cutPower(m *machine) {
	if m.isUp() {
		h.noteDeparture(m)
		m.goOffline()
	}
	m.powerOff()
	if m.suspended {
		m.Resume()
	}
	m.suspended = false
}

func (h *home) noteDeparture(m *machine) {
	m.departed = time.Now()
	m.handedOver = false
	if m.View().Leader == m.ID() {
		h.leaderLeft = time.Now()
	}
}
