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

// The digests of prompts are not in a node's entry, because the API shows that. The entry only has a version, and members fetch the
// list when that changes.

const (
	listPath    = "/internal/prompts"
	listTimeout = 10 * time.Second
)

// list is what a node tells members of its files, and of what it can use. It is immutable.
type list struct {
	Files   []*File  `json:"files"`
	Engines []string `json:"engines"` // that save and restore
	// Bindings has the File.Binding of each model that has been loaded, by its origin. Closed has the origins for which the node
	// saves and restores nothing now.
	Bindings map[string]string `json:"bindings"`
	Closed   []string          `json:"closed"`
	// Rates are the bytes a second at which files have come from other nodes, and from the node's own disk.
	Rates map[cluster.NodeID]float64 `json:"rates"`
	Full  bool                       `json:"full"` // it takes no more files now
}

// peerList is the last list of another node.
type peerList struct {
	*list         // nil before the first one
	boot, version uint64
	asking        bool
	failedAt      time.Time
}

// RegisterPeers adds the routes for other nodes.
func (k *Keeper) RegisterPeers(mux *http.ServeMux) {
	mux.HandleFunc("GET "+listPath, func(w http.ResponseWriter, _ *http.Request) { peercall.Respond(w, k.ownList(), nil) })
	mux.HandleFunc("POST "+takePath, k.serveTake)
	mux.HandleFunc("POST "+trialPath, k.serveTrial)
}

func (k *Keeper) ownList() *list {
	l := &list{
		Files: k.store.all(), Engines: k.place.Load().Engines, Full: k.store.usedToday() >= 1,
		Bindings: map[string]string{}, Rates: map[cluster.NodeID]float64{},
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range k.modelCaches {
		if l.Bindings[s.origin] = s.binding; s.isPaused() || s.unable != nil {
			l.Closed = append(l.Closed, s.origin)
		}
	}
	for from, r := range k.rates {
		if time.Now().Before(r.until) {
			l.Rates[from] = r.bytes
		}
	}
	return l
}

// askForLists asks the nodes whose lists have changed.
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
			l.asking, due = true, append(due, n)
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
	got.Files = slices.DeleteFunc(got.Files[:min(len(got.Files), maxFiles)], func(f *File) bool { return !f.valid() })
	k.mu.Lock()
	defer k.mu.Unlock()
	switch l := k.lists[n.ID]; {
	case l == nil:
	case err != nil:
		l.asking, l.failedAt = false, time.Now()
	default:
		*l = peerList{list: &got, boot: n.Boot, version: n.PromptCache.Version}
		k.Notify() // it may have changed again
	}
}

// listOf returns the list of a node that is alive, or nil.
func (k *Keeper) listOf(n *cluster.Node) *list {
	if n == nil || n.PromptCache == nil || n.Condition != cluster.Alive {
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

// serves reports whether a replica on the list's node could use a file.
func (l *list) serves(replica cluster.Replica, origin string) bool {
	return l != nil && slices.Contains(l.Engines, replica.ID().Name) && !slices.Contains(l.Closed, origin) && replica.Model.Spread == ""
}
