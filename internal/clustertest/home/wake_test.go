package home_test

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// packet is a Wake-on-LAN packet.
type packet struct {
	from *clustertest.Node
	to   *machine
	sent time.Time
}

// seriesGap is longer than the time between the packets of one attempt to wake a machine.
const seriesGap = 2 * time.Second

// deliverPackets delivers the packets that were sent while no prompt was running.
func (h *home) deliverPackets() {
	for len(h.packets) > 0 {
		h.deliver(<-h.packets, false)
	}
}

func (h *home) deliver(p packet, duringPrompt bool) {
	m := p.to
	if p.sent.Sub(m.lastPacket) > seriesGap {
		m.prompted = duringPrompt
	}
	m.lastPacket = p.sent
	sender := h.machines[slices.Index(h.cluster.Nodes(), p.from)]
	if m.isUp() || h.lacksPower(m) || !sender.isAtHome() || sender.cutOff != m.cutOff {
		return
	}
	if m.prompted {
		h.reached["machine: woken by a prompt"]++
	} else if h.now >= h.knownFrom() {
		h.violate("wake without a prompt", "%s has woken %s", sender.Name, m.Name)
	}
	h.turnOn(m)
	m.wokenUntil = h.now + 2
}
