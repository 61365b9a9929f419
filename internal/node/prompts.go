package node

import (
	"cmp"
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/promptcache"
)

// saveAtStop is how long a stop waits for the KV caches to be saved.
const saveAtStop = 5 * time.Second

func (n *Node) newPrompts() *promptcache.Keeper {
	return promptcache.New(n.cfg.PromptCache, promptcache.Deps{
		Log: n.log, Self: n.id, View: n.View, State: n.member.State, Changed: n.touch,
		Place: n.promptsPlace, Free: blob.Free, Busy: n.engines.Busy, Stalled: n.engines.Stalled, Runner: n.findRunner,
		Reading: func(engine cluster.EngineID, model string) float64 { return n.scheduler.Reading(engine, model) },
		Peers:   n.peers, Mesh: n.meshHost, Links: n.linkMeter, Throttle: n.models.Throttle,
	})
}

// savesIn returns engine.Deps.SavesIn.
func (n *Node) savesIn() string {
	if !n.cfg.PromptCache.Enabled {
		return ""
	}
	return n.cfg.Node.DataDir
}

// promptsPlace returns where the engines save: in the data directory if the node has started them, or else in the folder
// that the user has set up.
func (n *Node) promptsPlace() promptcache.Place {
	savers, own, named := n.engines.Savers(), slotfolder.Own(n.cfg.Node.DataDir), n.cfg.PromptCache.Folder
	place, users := promptcache.Place{Former: own}, ""
	if len(savers.Attached) > 0 {
		users = cmp.Or(named, n.sharedSlotFolder())
	}
	switch {
	case len(savers.Started) > 0:
		place.Folder, place.Engines = own, savers.Started
		if users != "" {
			place.Why = "the KV cache of your own engines is not saved, because OllamaMax starts another engine on this machine"
		}
	case users != "":
		place.Folder, place.Engines = users, savers.Attached
		place.Attached, place.Foreign = true, named != ""
	case savers.Err != nil:
		place.Why = savers.Err.Error()
	}
	return place
}

// sharedSlotFolder returns the folder that `ollamamax cache on` has made, or "".
func (n *Node) sharedSlotFolder() string {
	if n.computer.simulated() {
		return ""
	}
	return slotfolder.Shared()
}

// findRunner implements promptcache.Deps.Runner.
func (n *Node) findRunner(ctx context.Context, engine string, m cluster.Model, load bool) (promptcache.Runner, error) {
	if n.computer.Runner != nil {
		return n.computer.Runner(m.Name, n.promptCache.Place().Folder)
	}
	if n.computer.simulated() {
		return nil, runner.ErrNotFound
	}
	place := n.promptCache.Place()
	in := runner.Folders{Node: place.Folder}
	if place.Attached {
		in.Usual = n.sharedSlotFolder()
	}
	return n.engines.Runner(ctx, engine, m, load, in)
}

// savePrompts saves the KV caches before the engines stop.
func (n *Node) savePrompts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, saveAtStop)
	defer cancel()
	defer context.AfterFunc(n.hurried, cancel)()
	n.promptCache.SaveAll(ctx)
}
