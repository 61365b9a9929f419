// Package promptcache keeps the KV caches of long prompts on disk, so that an engine need not prefill a conversation twice.
//
// The engine's own node does the work, around the request that it sends to the engine. A mistake may cost time, but never changes
// a response: llama.cpp compares the restored tokens with the prompt, so only a damaged file or another model's file could do
// that. A file is therefore bound to its runner's weights, build and settings, and checked before each restore. After any error,
// the engine processes the prompt as usual.
//
// A runner is the llama-server process that runs a model, also under Ollama. It has a slot for each request that it can serve at once.
// A turn is one long prompt of a conversation.
//
//   - queue.go: the queue in which requests wait, so that a cache can be saved and restored between two of them.
//   - around_prompt.go: what happens around a long prompt.
//   - model_cache.go: what is known of a model in an engine. cached_turns.go: which conversations its runner holds.
//   - save.go, write.go, restore.go: when a save or a restore pays, and how it is done. restore_outcome.go finds out whether it has helped.
//   - shared_prefix.go: the file of a system prompt, for models that cannot reuse it from another conversation's file.
//   - file.go, store.go, checksum.go: the files, their limits and their checksums.
//   - peer_files.go: which files the other nodes have. sources.go, rates.go: what it costs to use them.
//   - fetch.go, handover.go: files between nodes. progress.go cancels a transfer that turns out too slow.
//   - selftest.go: the save and restore that `ollamamax selftest` asks for.
//
// Start reading at Keeper.Around.
package promptcache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// Runner is the program that runs a model. See runner.Server.
type Runner interface {
	Facts() runner.Facts
	Awake(ctx context.Context) bool
	Slots(ctx context.Context) ([]runner.Slot, error)
	Save(ctx context.Context, slot int, name string) (runner.Saved, error)
	Restore(ctx context.Context, slot int, name string) (tokens int, err error)
	Vacate(ctx context.Context) (slot int, err error)
	Read(ctx context.Context, tokens []int32) (slot int, err error)
}

// Place says where the engines of this node save their KV caches.
type Place struct {
	Folder  string // "" if they save nothing
	Engines []string
	// Attached says that a user has started the engines. Foreign says that the folder may have a user's files too.
	Attached, Foreign bool
	Why               string // why an engine has no folder although it should have one
	Former            string // a folder that only this node uses, and that may have files of earlier runs
}

// Mesh carries files between nodes.
type Mesh interface {
	Listen(protocol string) (net.Listener, error)
	Dial(ctx context.Context, id cluster.NodeID, protocol string) (net.Conn, error)
}

// Links knows the links to other nodes, as links.Meter does.
type Links interface {
	Link(id cluster.NodeID) cluster.Link
	Yield(ctx context.Context, l net.Listener) net.Listener
}

// Deps are what a Keeper needs of its node.
type Deps struct {
	Log   *slog.Logger
	Self  cluster.NodeID
	View  func() *cluster.View
	State func() *cluster.State
	// Changed is called when the result of Describe or HandsOver may have changed. It must not block.
	Changed func()

	Place func() Place
	// Free returns the free bytes on the disk of a folder.
	Free func(ctx context.Context, folder string) (int64, error)
	// Runner finds the runner of a model. See engine.Set.Runner.
	Runner func(ctx context.Context, engine string, m cluster.Model, load bool) (Runner, error)
	// Busy returns the number of requests that an engine serves.
	Busy func(engine string) int
	// Stalled reports whether all of an engine's requests are waiting for their clients to read.
	Stalled func(engine string) bool
	// PrefillPerToken returns an engine's measured prefill time in seconds per token, or 0.
	PrefillPerToken func(engine cluster.EngineID, model string) float64

	Peers peercall.Caller
	Mesh  Mesh
	Links Links
	// Throttle waits until the bandwidth limit of replication allows so many more bytes.
	Throttle func(ctx context.Context, bytes int) error
}

// Keeper saves and restores the caches of this node's engines. It is safe for concurrent use.
type Keeper struct {
	deps       Deps
	config     atomic.Pointer[Config]
	place      atomic.Pointer[Place]
	store      *store
	fileCaller peercall.Caller // carries files
	news       chan struct{}   // has a value when the View or the State may have changed
	toCopy     chan struct{}   // has a value when a file may need a copy
	version    atomic.Uint64

	mu          sync.Mutex
	runCtx      context.Context // the context of Run; nil unless Run runs
	work        sync.WaitGroup
	modelCaches map[modelCacheKey]*modelCache
	queues      map[string]*queue // by engine
	lists       map[cluster.NodeID]*peerList
	fetches     map[string]*progress    // by the id of the file
	rates       map[cluster.NodeID]rate // at which files come from a node; this node's own is that of its disk
	handover    handover
}

// New returns a Keeper. It does nothing until Run is called. cfg must be valid.
func New(cfg Config, deps Deps) *Keeper {
	k := &Keeper{
		deps:        deps,
		news:        make(chan struct{}, 1),
		toCopy:      make(chan struct{}, 1),
		modelCaches: map[modelCacheKey]*modelCache{},
		queues:      map[string]*queue{},
		lists:       map[cluster.NodeID]*peerList{},
		fetches:     map[string]*progress{},
		rates:       map[cluster.NodeID]rate{},
	}
	k.config.Store(&cfg)
	k.place.Store(&Place{})
	k.store = newStore(deps.Self, k.config.Load, deps.Free, k.changed)
	k.fileCaller = k.newFileCaller()
	return k
}

// Configure puts new limits into effect. Enabled and Folder do not change.
func (k *Keeper) Configure(cfg Config) {
	old := k.config.Load()
	cfg.Enabled = old.Enabled
	cfg.Folder = old.Folder

	k.config.Store(&cfg)
	if cfg != *old {
		k.changed()
	}
}

// Place returns where the engines save now.
func (k *Keeper) Place() Place { return *k.place.Load() }

// Notify says that the View or the State has changed. It never blocks.
func (k *Keeper) Notify() { periodic.Wake(k.news) }

// changed raises the version of this node's list of files, so that the other nodes fetch it again.
func (k *Keeper) changed() {
	k.version.Add(1)
	k.deps.Changed()
}

// tidyEvery is how often the folder is checked.
const tidyEvery = 10 * time.Second

// Run keeps the folder in order, and serves other nodes, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	l, err := k.deps.Mesh.Listen(protocol)
	if err != nil {
		return fmt.Errorf("serve KV cache files: %w", err)
	}

	k.mu.Lock()
	k.runCtx = ctx
	k.mu.Unlock()
	defer func() {
		k.mu.Lock()
		k.runCtx = nil
		k.mu.Unlock()
		k.work.Wait()
	}()

	k.spawn(func(ctx context.Context) { k.serveFiles(ctx, l) })
	k.spawn(k.copyToOthers)

	ticker := time.NewTicker(tidyEvery)
	defer ticker.Stop()
	k.tidy(ctx)
	engines := k.readyEngines()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			k.tidy(ctx)
		case <-k.news:
			if now := k.readyEngines(); now != engines {
				engines = now
				k.tidy(ctx)
			}
			k.refreshQueues()
			k.dropUnwanted()
			k.askForLists()
			k.noteDrain()
		}
	}
}

// spawn runs a function in the background until Run ends. It returns false if Run is not running. The caller must not hold mu.
func (k *Keeper) spawn(do func(context.Context)) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	ctx := k.runCtx
	if ctx == nil {
		return false
	}
	k.work.Go(func() { do(ctx) })
	return true
}

// readyEngines returns the number of this node's engines that are ready.
func (k *Keeper) readyEngines() (ready int) {
	if self := k.deps.View().SelfNode(); self != nil {
		for target := range self.Targets() {
			if target.Engine.Condition == cluster.EngineReady {
				ready++
			}
		}
	}
	return ready
}

// tidy switches to the engines' current folder, and deletes the files that must not stay there.
func (k *Keeper) tidy(ctx context.Context) {
	place := k.deps.Place()
	before := k.place.Load()
	err := k.store.use(place)

	// The store does not list the files of the node's earlier identities or of the former folder, so these are deleted by age.
	for _, folder := range []string{place.Folder, place.Former} {
		slotfolder.DeleteOlder(folder, time.Now().Add(-k.config.Load().Age))
	}
	if !k.config.Load().Enabled {
		k.store.clear()
		slotfolder.DeleteOlder(place.Former, time.Now())
		return
	}

	if err != nil {
		place = Place{Why: err.Error()}
	}
	k.place.Store(&place)
	if place.Folder != before.Folder || place.Why != before.Why || !slices.Equal(place.Engines, before.Engines) {
		k.changed()
	}

	k.dropUnwanted()
	k.store.tidy(ctx)
	k.tidyModelCaches()
	k.forgetRefusals(ctx)
}

// forgetRefusals clears the error of each runner that had no folder to save in and has ended since, because the next runner may have
// one.
func (k *Keeper) forgetRefusals(ctx context.Context) {
	for _, cache := range k.allModelCaches() {
		k.mu.Lock()
		refuses := errors.Is(cache.cannotSave, runner.ErrNoFolder)
		k.mu.Unlock()
		if refuses && k.lastRunner(ctx, cache) == nil {
			k.setCannotSave(cache, nil)
		}
	}
}

// dropUnwanted deletes the files that are too old, and those of API keys that are no longer valid.
func (k *Keeper) dropUnwanted() {
	age := k.config.Load().Age
	for _, f := range k.store.all() {
		if wallTime().Sub(f.SavedAt).Abs() > age || k.ownerIsGone(f) {
			k.store.remove(f)
		}
	}
}

// wallTime returns a time whose differences include the hours in which the machine has slept.
func wallTime() time.Time { return time.Now().Round(0) }

// ownerIsGone reports whether a file's API key has been revoked or has expired. Right after a start, the State may be older than the
// file, and then a missing key proves nothing.
func (k *Keeper) ownerIsGone(f *File) bool {
	state := k.deps.State()
	_, err := state.Key(f.Owner, time.Now())
	revocable := f.Owner != "" && f.Owner != cluster.MachineKey
	stateIsCurrent := state.Version >= f.StateVersion
	return revocable && stateIsCurrent && err != nil
}

// Describe returns what the node reports about its files, or nil if its engines save no KV caches.
func (k *Keeper) Describe() *cluster.PromptCache {
	place := k.place.Load()
	if place.Folder == "" && place.Why == "" {
		return nil
	}

	c := &cluster.PromptCache{Standby: k.config.Load().Standby, Trouble: place.Why, Version: k.version.Load()}
	for _, f := range k.store.all() {
		c.Files++
		c.Bytes += f.Size
	}
	if c.Trouble == "" {
		c.Trouble = k.trouble()
	}
	return c
}
