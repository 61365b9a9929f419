package node

import (
	"log/slog"
	"sync/atomic"

	"github.com/ollamamax/ollamamax/internal/bounded"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// reportingLargeEntry returns entry, and logs when the entry grows past its limit. The heartbeats do not send such an entry.
func reportingLargeEntry(log *slog.Logger, entry func() (uint64, []byte)) func() (uint64, []byte) {
	var reported atomic.Bool
	return func() (uint64, []byte) {
		version, data := entry()
		if len(data) <= mesh.MaxEntry {
			reported.Store(false)
		} else if !reported.Swap(true) {
			log.Error("cannot send the list of this machine's models to the others: delete some models", "err", bounded.TooLarge(mesh.MaxEntry))
		}
		return version, data
	}
}
