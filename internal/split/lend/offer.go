package lend

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

// Offer is the memory that the owner has lent in the web UI. It survives restarts.
type Offer struct {
	file    string
	writing sync.Mutex
	bytes   atomic.Int64
}

// OpenOffer reads the offer from its file. If that fails, the machine offers nothing.
func OpenOffer(file string, log *slog.Logger) *Offer {
	var kept api.Lend
	if err := atomicfile.ReadJSON(file, &kept); err != nil {
		log.Warn("cannot read how much memory this node lends", "err", err)
	}
	o := &Offer{file: file}
	o.bytes.Store(max(kept.Bytes, 0))
	return o
}

// Bytes returns the size of the offer.
func (o *Offer) Bytes() int64 { return o.bytes.Load() }

// Set stores a new offer, and then puts it into effect.
func (o *Offer) Set(to api.Lend) error {
	o.writing.Lock()
	defer o.writing.Unlock()
	if err := atomicfile.WriteJSON(o.file, to); err != nil {
		return err
	}
	o.bytes.Store(to.Bytes)
	return nil
}

// CheckOffer returns an error if a user may not make this offer. configured is the setting engine.lend.
func CheckOffer(to api.Lend, byOwner bool, configured cluster.Size, m cluster.Machine) error {
	// The total is unknown if the size of a GPU is.
	totalKnown := m.ForModels().All.Total > 0
	total := m.Memory.Total + m.VRAM().Total

	switch {
	case !byOwner:
		return &api.Error{
			Code:    api.CodeForbidden,
			Message: "only the owner of this machine can lend its memory",
			Hint:    "open the web UI by running `ollamamax ui` on that machine",
		}
	case configured != 0:
		return &api.Error{
			Code:    api.CodeConflict,
			Message: "this node's configuration sets how much memory it lends",
			Hint:    "change or remove engine.lend in its configuration",
		}
	case totalKnown && to.Bytes > total:
		return &api.Error{
			Code:    api.CodeBadRequest,
			Message: "this machine has only " + cluster.FormatMemory(total) + " of memory",
			Hint:    "choose a smaller amount",
		}
	}
	return nil
}
