package node

import (
	"cmp"
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/promptcache"
	"github.com/ollamamax/ollamamax/internal/slotfolder"
)

// saveAtStop is how long a stop waits for the caches of prompts.
const saveAtStop = 5 * time.Second

func (n *Node) newPrompts() *promptcache.Keeper {
	return promptcache.New(n.cfg.PromptCache, promptcache.Deps{
		Log: n.log, Self: n.id, View: n.View, State: n.member.State, Changed: n.touch,
		Place: n.promptsPlace, Free: blob.Free, Busy: n.engines.Busy,
		Runner: func(ctx context.Context, engine string, m cluster.Model, load bool) (promptcache.Runner, error) {
			return n.engines.Runner(ctx, engine, m, load)
		},
		Reading: func(engine cluster.EngineID, model string) float64 { return n.scheduler.Reading(engine, model) },
		Peers:   n.peers, Mesh: n.host, Links: n.linkMeter, Throttle: n.models.Throttle,
	})
}

// savesIn returns engine.Deps.SavesIn.
func (n *Node) savesIn() string {
	if !n.cfg.PromptCache.Enabled {
		return ""
	}
	return n.cfg.Node.DataDir
}

// promptsPlace returns where the engines save: in the data directory if the node has started them, or else where a person has said.
func (n *Node) promptsPlace() promptcache.Place {
	engines, own, err := n.engines.Saving()
	named := n.cfg.PromptCache.Folder
	place := promptcache.Place{Folder: own, Engines: engines, Former: slotfolder.Own(n.cfg.Node.DataDir)}
	if own == "" && len(engines) > 0 {
		place.Folder, place.Attached, place.Foreign = cmp.Or(named, slotfolder.Shared()), true, named != ""
	}
	if place.Folder == "" && err != nil {
		place.Why = err.Error()
	}
	return place
}

// savePrompts saves the conversations before the engines stop.
func (n *Node) savePrompts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, saveAtStop)
	defer cancel()
	defer context.AfterFunc(n.hurried, cancel)()
	n.prompts.SaveAll(ctx)
}
