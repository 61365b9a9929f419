package promptcache

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// A node copies a file to a second node before it is needed there: each new file with prompt_cache.standby, and all recent files
// when it is drained.

const (
	takePath = "/internal/prompts/take"
	// standbyWithin bounds the copy of one file, and handOverWithin all copies of a drain.
	standbyWithin, handOverWithin = 10 * time.Minute, 5 * time.Minute
	// recent is the age up to which a drain hands a file over.
	recent = time.Hour
	// After takeTrial, a copy is cancelled if its speed shows that it would not finish in time.
	takeTrial = 3 * time.Second
)

// handover is the state of these copies. Keeper.mu guards it.
type handover struct {
	standby []string           // the ids of files that wait for their copy
	stop    context.CancelFunc // ends the work of a drain; nil unless this node is drained
	done    bool
}

// take asks a node to fetch a file from the caller.
type take struct {
	File   *File         `json:"file"`
	Within time.Duration `json:"within"`
}

// queueStandbyCopy queues a new file for its standby copy, if the settings ask for that.
func (k *Keeper) queueStandbyCopy(f *File) {
	if !k.config.Load().Standby {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	waiting := k.handover.standby
	k.handover.standby = append(waiting[max(len(waiting)-maxFiles, 0):], f.ID)
	signal(k.toCopy)
}

// copyToOthers makes the standby copies, one at a time, until ctx ends. It skips files that a later turn has replaced meanwhile.
func (k *Keeper) copyToOthers(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.toCopy:
		}
		k.mu.Lock()
		waiting := k.handover.standby
		k.handover.standby = nil
		k.mu.Unlock()
		for _, id := range waiting {
			if f := k.store.find(id); f != nil {
				k.give(ctx, f, standbyWithin)
			}
		}
	}
}

// HandsOver reports whether a drain of this node would have to wait for its conversations.
func (k *Keeper) HandsOver() bool {
	isRecent := func(f *File) bool { return time.Since(f.SavedAt) < recent }
	files := slices.ContainsFunc(k.store.all(), isRecent)
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.handover.done {
		return false
	}
	for _, s := range k.modelCaches {
		if s.ending > 0 || slices.ContainsFunc(s.held, func(t *cachedTurn) bool { return t.unsaved }) {
			return true
		}
	}
	return files
}

// noteDrain begins to hand over when this node is drained, and stops when it no longer is.
func (k *Keeper) noteDrain() {
	drained := k.deps.State().Members[k.deps.Self].Draining
	k.mu.Lock()
	h, life := &k.handover, k.life
	begins := drained && h.stop == nil
	if !drained && h.stop != nil {
		h.stop()
		h.stop, h.done = nil, false
	}
	var ctx context.Context
	if begins {
		ctx, h.stop = context.WithCancel(life)
	}
	k.mu.Unlock()
	if begins {
		k.spawn(func(context.Context) { k.handOver(ctx) })
	}
}

// handOver waits for the last responses, and gives the recent files to other nodes, the newest first.
func (k *Keeper) handOver(ctx context.Context) {
	isBusy := func(engine string) bool { return k.deps.Busy(engine) > 0 }
	for slices.ContainsFunc(k.place.Load().Engines, isBusy) && periodic.Sleep(ctx, settle) {
	}
	giving, cancel := context.WithTimeout(ctx, handOverWithin)
	defer cancel()
	k.SaveAll(giving)
	for _, f := range k.store.all() {
		if end, _ := giving.Deadline(); giving.Err() == nil && time.Since(f.SavedAt) < recent {
			k.give(giving, f, time.Until(end))
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if ctx.Err() == nil {
		k.handover.done = true
		k.deps.Changed()
	}
}

// give has the best other node fetch a file, or else the second best.
func (k *Keeper) give(ctx context.Context, f *File, within time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	recipients := k.recipientsOf(f)
	for _, n := range recipients[:min(len(recipients), 2)] {
		err := k.deps.Peers.Call(ctx, n.ID, http.MethodPost, takePath, take{File: f, Within: within}, new(struct{}))
		if err == nil || ctx.Err() != nil {
			return
		}
		k.deps.Log.Info("cannot hand a KV cache file over to another node", "peer", n.Name, "why", err)
	}
}

// recipientsOf returns the nodes that could use a file, the best first. It returns none if one of them has the file.
func (k *Keeper) recipientsOf(f *File) (recipients []*cluster.Node) {
	a, ranks := askedAgain(f), map[cluster.NodeID]float64{}
	for _, replica := range k.deps.View().Holders(f.Model) {
		l := k.listOf(replica.Node)
		usable := originOf(replica.Target, replica.Model) == f.Origin && l.serves(replica, f.Origin) && replica.Serves()
		if !usable || replica.Node.ID == k.deps.Self || l.Full || cmp.Or(l.Bindings[f.Origin], f.Binding) != f.Binding {
			continue
		}
		rank := min(rateIn(l, k.deps.Self, k.guessRate(k.deps.Self, replica.Node.ID))/guessNear, 1)
		if replica.Loaded != nil {
			rank *= 2
		}
		if older := a.best(l.Files, f.Origin, f.Binding); older != nil && a.continues(older.Prompt) {
			if older.ID == f.ID || older.Prompt.Bytes > f.Prompt.Bytes {
				return nil
			}
			rank *= 4
		}
		if _, listed := ranks[replica.Node.ID]; !listed {
			recipients, ranks[replica.Node.ID] = append(recipients, replica.Node), rank
		}
	}
	slices.SortStableFunc(recipients, func(a, b *cluster.Node) int { return cmp.Compare(ranks[b.ID], ranks[a.ID]) })
	return recipients
}

func (k *Keeper) serveTake(w http.ResponseWriter, r *http.Request) {
	var asked take
	if !peercall.Read(w, r, peercall.Small, &asked) {
		return
	}
	if !asked.File.valid() || k.place.Load().Folder == "" || k.ownerIsGone(asked.File) {
		peercall.Respond(w, nil, errors.New("this node cannot store the file"))
		return
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // the response takes as long as the copy
	p, begun := k.fetch(cluster.NodeID(r.RemoteAddr), asked.File, askedAgain(asked.File))
	err := p.await(r.Context(), min(asked.Within, fetchTimeout), takeTrial)
	if err != nil && begun {
		p.cancel(err)
	}
	peercall.Respond(w, struct{}{}, err)
}
