package lend

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// Free memory is rounded down to roomUnit, so that small changes are not sent to all nodes.
	roomUnit = 256 << 20
	// driverSize is the RAM that a server may use for the libraries and buffers of its GPUs, besides its loan.
	driverSize = 2 << 30
)

// measure notes how much memory this machine has for new loans.
func (l *Lender) measure(ctx context.Context) {
	if l.deps.Memory() == 0 {
		return
	}
	room, onGPUs := l.deps.Free(ctx), l.deps.VRAM().Free
	if room == 0 {
		return
	}
	if l.deps.OneDevice() {
		onGPUs = 0
	}
	l.mu.Lock()
	var listed int64
	for _, gpu := range l.devices.gpus {
		listed += gpu.Memory.Total
	}
	for _, loan := range l.loans {
		room, listed = room-loan.pendingRAM(), listed-loan.onGPUs
	}
	spare := int64(len(l.devices.gpus)) * 2 * cluster.GPUHeadroom // the headroom, and a gap that is too small for a layer
	room = max(room, 0) + max(min(onGPUs, listed)-spare, 0)
	room = max(room/roomUnit*roomUnit, 1)
	changed := l.room != room
	l.room = room
	l.mu.Unlock()
	if changed {
		l.deps.Changed()
	}
}

// pendingRAM returns the bytes of RAM that the loan's server is still going to take.
func (l *loan) pendingRAM() int64 { return max(l.bytes-l.onGPUs-l.resident, 0) }

// used returns the bytes that count against what the owner lends. The system does not report a program's VRAM, so the promised
// amount is counted for that.
func (l *loan) used() int64 {
	if l.onGPUs == 0 {
		return l.resident
	}
	return l.onGPUs + max(l.resident-driverSize, 0)
}
