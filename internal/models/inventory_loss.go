package models

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// An Ollama whose disk is not mounted starts with an empty folder, and looks healthy. This file reports that as a fault. It only reports:
// inventory.whoChanged decides whether replicas count as deleted.

const (
	// manyModels that go at once are a loss even if the folder cannot be read. An owner may well delete the last one or two.
	manyModels = 3
	// lossAlarmsFor is how long a loss is a warning. It may have been meant, so it is then only a notice, until the engine has any model.
	lossAlarmsFor = 24 * time.Hour
)

// Loss is the models that have all gone at once. The zero value is no loss.
type Loss struct {
	Models []string  `json:"models"` // by canonical name, sorted
	At     time.Time `json:"at"`
}

// nextLoss returns the loss after the engine has listed held, from the store with that folder.StoreID. The caller holds the lock.
func (inv *inventory) nextLoss(held map[string]listedReplica, store uint64) Loss {
	if len(held) == 0 && inv.isLostWith(store) {
		return Loss{Models: slices.Sorted(maps.Keys(inv.Held)), At: time.Now()}
	}

	missing := slices.DeleteFunc(slices.Clone(inv.Loss.Models), func(key string) bool {
		_, isBack := held[key]
		return isBack
	})

	// In a folder that cannot be read, the loss may have been a deletion, so any new model ends it.
	isAccepted := len(held) > 0 && (inv.Loss.isOld() || store == 0)
	if len(missing) == 0 || isAccepted {
		return Loss{}
	}
	return Loss{Models: missing, At: inv.Loss.At}
}

// isLostWith reports whether the inventory's models count as lost, now that the engine lists none from the given store.
func (inv *inventory) isLostWith(store uint64) bool {
	unexplained := 0
	for _, replica := range inv.Held {
		if _, removedByNode := inv.removals.Load(replica); !removedByNode {
			unexplained++
		}
	}

	// An owner who deletes models leaves the store's folders in place.
	if inv.Store != 0 {
		return unexplained > 0 && store != inv.Store
	}
	return unexplained >= manyModels
}

func (l Loss) isOld() bool { return time.Since(l.At) >= lossAlarmsFor }

// symptoms returns the symptom of the loss, if there is one.
func (l Loss) symptoms() []cluster.Symptom {
	if len(l.Models) == 0 {
		return nil
	}
	text := plaintext.Cut("the engine no longer lists "+strings.Join(l.Models, ", "), maxFailureText)
	return []cluster.Symptom{{Class: cluster.ModelsLost, Since: l.At, Text: text, Past: l.isOld()}}
}

// loss returns a snapshot of the loss. The caller must not modify it.
func (inv *inventory) loss() Loss {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	return inv.Loss
}
