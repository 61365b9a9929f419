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

// A node copies a KV cache file to a second node before it is needed there: each new file with prompt_cache.standby, and all recent files
// when it is drained.

const (
	takePath = "/internal/prompts/take"
	// standbyWithin bounds the copy of one file, and handOverWithin all copies of a drain.
	standbyWithin  = 10 * time.Minute
	handOverWithin = 5 * time.Minute
	// recent is the age up to which a drain hands a file over.
	recent = time.Hour
	// After takeSampleTime, a copy is cancelled if its speed shows that it would not finish in time.
	takeSampleTime = 3 * time.Second
)

// handover is the state of these copies. Keeper.mu guards it.
type handover struct {
	standby []string           // the ids of files that wait for their copy
	stop    context.CancelFunc // ends the work of a drain; nil unless this node is drained
	done    bool               // the drain's copies are finished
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

	// The queue stays bounded by dropping its oldest ids.
	waiting := k.handover.standby
	excess := max(len(waiting)-maxFiles, 0)
	k.handover.standby = append(waiting[excess:], f.ID)
	periodic.Wake(k.toCopy)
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
				k.copyToPeer(ctx, f, standbyWithin)
			}
		}
	}
}

// HandsOver reports whether a drain of this node would have to wait for its conversations.
func (k *Keeper) HandsOver() bool {
	isRecent := func(f *File) bool { return time.Since(f.SavedAt) < recent }
	hasRecentFiles := slices.ContainsFunc(k.store.all(), isRecent)

	k.mu.Lock()
	defer k.mu.Unlock()
	if k.handover.done {
		return false
	}
	for _, cache := range k.modelCaches {
		if cache.hasUnsaved() {
			return true
		}
	}
	return hasRecentFiles
}

// noteDrain begins to hand over when this node is drained, and stops when it no longer is.
func (k *Keeper) noteDrain() {
	drained := k.deps.State().Members[k.deps.Self].Draining

	k.mu.Lock()
	h := &k.handover
	begins := drained && h.stop == nil
	if !drained && h.stop != nil {
		h.stop()
		h.stop = nil
		h.done = false
	}
	var ctx context.Context
	if begins {
		ctx, h.stop = context.WithCancel(k.runCtx)
	}
	k.mu.Unlock()

	if begins {
		k.spawn(func(context.Context) { k.handOver(ctx) })
	}
}

// handOver waits for the last responses, and gives the recent files to other nodes, the newest first.
func (k *Keeper) handOver(ctx context.Context) {
	isBusy := func(engine string) bool { return k.deps.Busy(engine) > 0 }
	for slices.ContainsFunc(k.place.Load().Engines, isBusy) {
		if !periodic.Sleep(ctx, minIdle) {
			break
		}
	}

	copyCtx, cancel := context.WithTimeout(ctx, handOverWithin)
	defer cancel()
	deadline, _ := copyCtx.Deadline()
	k.SaveAll(copyCtx)
	for _, f := range k.store.all() {
		if copyCtx.Err() == nil && time.Since(f.SavedAt) < recent {
			k.copyToPeer(copyCtx, f, time.Until(deadline))
		}
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if ctx.Err() == nil {
		k.handover.done = true
		k.deps.Changed()
	}
}

// copyToPeer has the best other node fetch a file, or else the second best.
func (k *Keeper) copyToPeer(ctx context.Context, f *File, within time.Duration) {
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

// recipientsOf returns the nodes that could use a file, the best first. It returns none if one of them already has the file, or a
// later one of the same conversation.
func (k *Keeper) recipientsOf(f *File) (recipients []*cluster.Node) {
	turn := indexFile(f)
	ranks := map[cluster.NodeID]float64{}
	for _, replica := range k.deps.View().Holders(f.Model) {
		listed := k.listOf(replica.Node)
		if replica.Node.ID == k.deps.Self || !canTake(replica, listed, f) {
			continue
		}

		// The rank starts as the speed of the link, where 1 is a LAN or better.
		guess := k.guessRate(k.deps.Self, replica.Node.ID)
		rank := min(rateIn(listed, k.deps.Self, guess)/guessLAN, 1)
		if replica.Loaded != nil {
			rank *= 2
		}

		// A node that has an older file of the conversation needs only the blocks that have changed.
		theirs := turn.bestFile(listed.Files, f.Origin, f.Binding)
		if theirs != nil && turn.continues(theirs.Prompt) {
			if theirs.ID == f.ID || theirs.Prompt.Bytes > f.Prompt.Bytes {
				return nil
			}
			rank *= 4
		}

		if _, ranked := ranks[replica.Node.ID]; !ranked {
			recipients = append(recipients, replica.Node)
			ranks[replica.Node.ID] = rank
		}
	}

	slices.SortStableFunc(recipients, func(a, b *cluster.Node) int { return cmp.Compare(ranks[b.ID], ranks[a.ID]) })
	return recipients
}

// canTake reports whether a replica's node has room for a file, and could restore it. listed is what that node has published, or nil.
func canTake(replica cluster.Replica, listed *list, f *File) bool {
	sameModelAndEngine := originOf(replica.Target, replica.Model) == f.Origin
	usable := sameModelAndEngine && listed.serves(replica, f.Origin) && replica.Serves()
	if !usable || listed.Full {
		return false
	}

	// The binding, which identifies the runner's build and settings, is unknown until the node has loaded the model.
	binding := listed.Bindings[f.Origin]
	return binding == "" || binding == f.Binding
}

// serveTake fetches the file that the calling node offers, and responds when it has arrived.
func (k *Keeper) serveTake(w http.ResponseWriter, r *http.Request) {
	var request take
	if !peercall.Read(w, r, peercall.Small, &request) {
		return
	}
	if !request.File.valid() || k.place.Load().Folder == "" || k.ownerIsGone(request.File) {
		peercall.Respond(w, nil, errors.New("this node cannot store the file"))
		return
	}

	// The deadline is lifted, because the response takes as long as the copy.
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})

	p, begun := k.fetch(cluster.NodeID(r.RemoteAddr), request.File, indexFile(request.File))
	err := p.await(r.Context(), min(request.Within, fetchTimeout), takeSampleTime)
	if err != nil && begun {
		p.cancel(err)
	}
	peercall.Respond(w, struct{}{}, err)
}
