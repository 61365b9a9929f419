package promptcache

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// Each node has a list of its KV cache files. The list is not part of the status that the node publishes, because the API shows that
// status, and the list has digests of prompts. The status only has the list's version, and members fetch the list when that changes.

const (
	listPath    = "/internal/prompts"
	listTimeout = 10 * time.Second
)

// list is what a node tells members of its files, and of what it can use. It is immutable.
type list struct {
	Files   []*File  `json:"files"`
	Engines []string `json:"engines"` // the engines that save and restore
	// Bindings has the File.Binding of each model that has been loaded, which identifies its runner's build and settings.
	// The key is the File.Origin, which identifies the model and the engine's version.
	Bindings map[string]string `json:"bindings"`
	// Closed has the origins for which the node saves and restores nothing now.
	Closed []string `json:"closed"`
	// Rates are the bytes a second at which files have come from other nodes, and from the node's own disk.
	Rates map[cluster.NodeID]float64 `json:"rates"`
	Full  bool                       `json:"full"` // it takes no more files now
}

// peerList is the last list of another node.
type peerList struct {
	*list                   // nil before the first one
	boot, version uint64    // the start of the node and the version for which the list was fetched
	asking        bool      // a request for the list is under way
	failedAt      time.Time // when the last request failed
}

// RegisterPeers adds the routes for other nodes.
func (k *Keeper) RegisterPeers(mux *http.ServeMux) {
	mux.HandleFunc("GET "+listPath, func(w http.ResponseWriter, _ *http.Request) { peercall.Respond(w, k.ownList(), nil) })
	mux.HandleFunc("POST "+takePath, k.serveTake)
	mux.HandleFunc("POST "+trialPath, k.serveTrial)
}

func (k *Keeper) ownList() *list {
	l := &list{
		Files:    k.store.all(),
		Engines:  k.place.Load().Engines,
		Full:     k.store.usedToday() >= 1,
		Bindings: map[string]string{},
		Rates:    map[cluster.NodeID]float64{},
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	for _, cache := range k.modelCaches {
		l.Bindings[cache.origin] = cache.binding
		if cache.isPaused() || cache.cannotSave != nil {
			l.Closed = append(l.Closed, cache.origin)
		}
	}
	for from, r := range k.rates {
		if time.Now().Before(r.until) {
			l.Rates[from] = r.bytes
		}
	}
	return l
}

// askForLists fetches the lists that have changed, in the background, and forgets those of nodes that no longer have one.
func (k *Keeper) askForLists() {
	v := k.deps.View()
	var due []*cluster.Node

	k.mu.Lock()
	maps.DeleteFunc(k.lists, func(id cluster.NodeID, _ *peerList) bool { return v.Node(id) == nil || v.Node(id).PromptCache == nil })
	for _, n := range v.Nodes {
		if n.ID == k.deps.Self || n.PromptCache == nil || n.Condition != cluster.Alive {
			continue
		}
		if k.lists[n.ID] == nil {
			k.lists[n.ID] = &peerList{}
		}

		l := k.lists[n.ID]
		known := l.list != nil && l.boot == n.Boot && l.version == n.PromptCache.Version
		if !known && !l.asking && time.Since(l.failedAt) > time.Second {
			l.asking = true
			due = append(due, n)
		}
	}
	k.mu.Unlock()

	for _, n := range due {
		k.spawn(func(ctx context.Context) { k.askForList(ctx, n) })
	}
}

func (k *Keeper) askForList(ctx context.Context, n *cluster.Node) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	var got list
	err := k.deps.Peers.Call(ctx, n.ID, http.MethodGet, listPath, nil, &got)
	got.Files = got.Files[:min(len(got.Files), maxFiles)]
	got.Files = slices.DeleteFunc(got.Files, func(f *File) bool { return !f.valid() })

	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.lists[n.ID]
	if l == nil {
		return
	}
	if err != nil {
		l.asking = false
		l.failedAt = time.Now()
		return
	}
	*l = peerList{list: &got, boot: n.Boot, version: n.PromptCache.Version}

	// The list may have changed again during the request.
	k.Notify()
}

// listOf returns the list of a node that is punctual, or nil.
func (k *Keeper) listOf(n *cluster.Node) *list {
	if n == nil || n.PromptCache == nil || !n.Punctual() {
		return nil
	}
	if n.ID == k.deps.Self {
		return k.ownList()
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if l := k.lists[n.ID]; l != nil {
		return l.list
	}
	return nil
}

// serves reports whether a replica on the list's node could use a file of this origin. The list may be nil.
func (l *list) serves(replica cluster.Replica, origin string) bool {
	isSplitModel := replica.Model.Spread != ""
	if l == nil || isSplitModel {
		return false
	}
	return slices.Contains(l.Engines, replica.ID().Name) && !slices.Contains(l.Closed, origin)
}
