package node

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"

	"github.com/ollamamax/ollamamax/internal/bounded"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// reportingLargeEntry returns entry, and keeps it within its limit. The heartbeats do not send a larger entry, so the other nodes would hear
// nothing new of this one. It logs when the entry grows past the limit.
func reportingLargeEntry(log *slog.Logger, entry func() (uint64, []byte)) func() (uint64, []byte) {
	var mu sync.Mutex
	var shortened []byte // nil while the entry fits
	var shortenedVersion uint64
	return func() (uint64, []byte) {
		mu.Lock()
		defer mu.Unlock()
		version, data := entry()
		if len(data) <= mesh.MaxEntry {
			shortened = nil
			return version, data
		}
		if first := shortened == nil; first || version != shortenedVersion {
			var engines []string
			shortened, engines = withoutLargestLists(data)
			shortenedVersion = version
			if first {
				log.Error("cannot send the list of an engine's models to the others: delete some models", "engines", engines,
					"err", bounded.TooLarge(mesh.MaxEntry))
			}
		}
		return version, shortened
	}
}

// withoutLargestLists takes the models of engines out of an entry until it fits, the largest list first. For other nodes these engines are
// down. The clients of this node still use them.
func withoutLargestLists(entry []byte) (shortened []byte, engines []string) {
	var self cluster.Node
	if err := json.Unmarshal(entry, &self); err != nil {
		return entry, nil
	}
	for len(entry) > mesh.MaxEntry {
		t, found := largestList(&self)
		if !found {
			break
		}
		t.Engine.Condition, t.Engine.Cause = cluster.EngineDown, cluster.CauseOther
		t.Engine.Why = fmt.Sprintf("the node cannot send the list of its %d models: %v: delete some models",
			len(t.Models), bounded.TooLarge(mesh.MaxEntry))
		t.Models, t.Loaded, engines = []cluster.Model{}, []cluster.Loaded{}, append(engines, t.Name())
		if t.IsMain() {
			self.Blobs = nil
		}
		entry, _ = json.Marshal(&self) // it was JSON
	}
	return entry, engines
}

func largestList(self *cluster.Node) (largest cluster.Target, found bool) {
	most := 0
	for t := range self.Targets() {
		if data, _ := json.Marshal(t.EngineState); len(t.Models)+len(t.Loaded) > 0 && len(data) > most {
			largest, most = t, len(data)
		}
	}
	return largest, most > 0
}
