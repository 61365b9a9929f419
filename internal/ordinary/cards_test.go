package ordinary

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// loads has the engine report a model of 10 GB with so many bytes on the accelerators.
func (p *patient) loads(vram int64, context int) {
	e := *p.engine.Load()
	e.Loaded = []cluster.Loaded{{Name: "m", Digest: "d", Size: 10e9, VRAM: vram, ContextLength: context}}
	p.engine.Store(&e)
}

// changeCard changes the machine's first accelerator.
func (p *patient) changeCard(change func(*cluster.Accelerator)) {
	m := p.machine()
	m.Accelerators = slices.Clone(m.Accelerators)
	change(&m.Accelerators[0])
	p.hardware.Store(&m)
}

// hasOnly fails the test unless the machine has one incident, with that class and remedy.
func (p *patient) hasOnly(class cluster.FaultClass, remedy string) {
	p.t.Helper()
	all := p.found.Incidents()
	if len(all) != 1 || all[0].Class != class || !strings.Contains(all[0].Person, remedy) {
		p.t.Errorf("want %s with %q: %+v", class, remedy, all)
	}
}

func TestEachKindOfMachineNoticesTroubleWithItsCardAndNothingElse(t *testing.T) {
	type cards = []cluster.Accelerator
	rtx := cluster.Accelerator{Maker: cluster.NVIDIA, Use: cluster.Used, Memory: cluster.Memory{Total: 24e9, Free: 13e9}}
	ryzen := cluster.Accelerator{Maker: cluster.AMD, Use: cluster.Unused, BuiltIn: true, Memory: cluster.Memory{Total: 5e8, Free: 4e8}}
	unified := func(maker string) cards {
		return cards{{Maker: maker, Use: cluster.Used, BuiltIn: true, Unified: true, Memory: cluster.Memory{Total: 96e9, Free: 5e9}}}
	}
	for name, tc := range map[string]struct {
		os                  string
		cards               cards
		portable, contained bool
		slipped, lost       string // parts of the remedies
	}{
		"Windows PC":       {os: "windows", cards: cards{rtx}, slipped: "taskbar", lost: "nvidia-smi"},
		"two cards":        {os: "linux", cards: cards{rtx, rtx}, slipped: "nvidia_uvm", lost: "nvidia-smi"},
		"NVIDIA and Ryzen": {os: "linux", cards: cards{rtx, ryzen}, slipped: "nvidia_uvm", lost: "nvidia-smi"},
		"Mac":              {os: "darwin", cards: unified(cluster.Apple), slipped: "menu bar"},
		"Strix Halo":       {os: "linux", cards: unified(cluster.AMD), slipped: "systemctl", lost: "update its system"},
		"DGX Spark":        {os: "linux", cards: unified(cluster.NVIDIA), slipped: "systemctl", lost: "update its system"},
		"Windows laptop":   {os: "windows", cards: cards{{Use: cluster.Used}}, portable: true, slipped: "taskbar", lost: "Device Manager"},
		"NAS with Docker":  {os: "linux", cards: cards{rtx}, contained: true, slipped: "docker restart", lost: "nvidia-smi"},
		"old server":       {os: "linux"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPatient(t)
				p.shutdown()
				p.node.Engine.Ours, p.node.Engine.Contained = false, tc.contained
				p.hardware.Store(&cluster.Machine{OS: tc.os, Accelerators: tc.cards, Portable: tc.portable, Room: &cluster.Room{}})
				p.start()
				defer p.shutdown()

				all := int64(10e9 * min(len(tc.cards), 1))
				for _, change := range []func(){
					func() { p.loads(all, 4096) },
					func() { p.loads(all/3, 131072) }, // a longer context
					func() { p.loads(all, 4096) },
				} {
					change()
					p.live(5*time.Minute, p.writes(40))
				}
				if found := p.found.Incidents(); len(found) > 0 || len(p.treated) > 0 {
					t.Fatalf("a healthy machine has %+v, and got %v", found, p.treated)
				}
				if tc.slipped != "" {
					p.loads(0, 4096)
					p.live(70*time.Second, nil)
					p.hasOnly(cluster.OffGPU, tc.slipped)
				}
				if tc.lost != "" {
					p.changeCard(func(a *cluster.Accelerator) { a.Cause, a.Why = cluster.CauseCardGone, "it is gone" })
					p.live(time.Minute, nil)
					p.hasOnly(cluster.GPULost, tc.lost)
				}
			})
		})
	}
}
