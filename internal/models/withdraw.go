package models

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// A pull changes what the cluster wants before its download begins. So the download stops only if that change is undone. The last client
// that leaves has that done. Nobody does it if the entry node dies, and so the download goes on.

const (
	handOverPath  = "/internal/models/pulls/hand-over" // POST an undo: true if a pull of that node has taken it
	stopPullsPath = "/internal/models/pulls/stop"      // POST a canonical name: the undos of the pulls that have ended
)

// undo takes back the change that a pull has made to a placement.
type undo struct {
	Digest  string         `json:"digest"`          // that is being downloaded
	Version uint64         `json:"version"`         // of the Wanted after the change; a later change by somebody else is not undone
	Name    string         `json:"name"`            // canonical
	Before  cluster.Wanted `json:"before,omitzero"` // the zero value if the cluster did not know the name
}

// runningPull is what other pulls and nodes need to know of one. Models.mu guards it.
type runningPull struct {
	key     string
	stop    context.CancelCauseFunc
	digest  string // "" until the registry has answered
	version uint64 // of the Wanted; 0 until the cluster has agreed
	undo    *undo  // nil if the cluster wanted this digest already
}

func (m *Models) beginPull(key string, stop context.CancelCauseFunc) *runningPull {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := &runningPull{key: key, stop: stop}
	m.pulls = append(m.pulls, r)
	return r
}

// noteDigest comes before the cluster is asked, so that another client that leaves meanwhile finds this pull.
func (m *Models) noteDigest(r *runningPull, digest string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r.digest = digest
}

// noteAgreed comes when the cluster has changed a model's placement from before to this version.
func (m *Models) noteAgreed(r *runningPull, before cluster.Wanted, version uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r.version = version
	wasWanted := before.Deleted == nil && before.Digest == r.digest
	if r.undo == nil && !wasWanted {
		r.undo = &undo{Name: r.key, Digest: r.digest, Before: before}
	}
}

// endPull returns how to undo the pull; nil if there is nothing to undo.
func (m *Models) endPull(r *runningPull) *undo {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pulls = slices.DeleteFunc(m.pulls, func(other *runningPull) bool { return other == r })
	if r.undo != nil {
		r.undo.Version = max(r.undo.Version, r.version)
	}
	return r.undo
}

// withdraw undoes a pull that has lost its client or has failed, unless another one waits for the same download.
func (m *Models) withdraw(ctx context.Context, u undo, why string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTimeout)
	defer cancel()
	if m.isDownloaded(u.Name, u.Digest) || m.handOver(ctx, u) {
		return
	}
	switch err := m.apply(ctx, u.command()); {
	case err == nil:
		m.deps.Log.Info("stopped a download", "model", u.Name, "why", why)
	case !errors.Is(err, cluster.ErrChanged):
		m.deps.Log.Warn("cannot stop a download; `ollamamax pull --cancel` tries again", "model", u.Name, "err", err)
	}
}

func (m *Models) isDownloaded(key, digest string) bool {
	return slices.ContainsFunc(m.deps.View().Replicas(key), func(r cluster.Replica) bool { return r.Model.Of() == digest })
}

func (m *Models) apply(ctx context.Context, c cluster.Command) error {
	c.At = time.Now()
	return m.deps.Apply(ctx, c)
}

// handOver reports whether another pull may wait for the download. That one undoes the change if its own client leaves.
func (m *Models) handOver(ctx context.Context, u undo) bool {
	waits, _ := peercall.Gather(ctx, m.deps.View().Nodes, func(ctx context.Context, n *cluster.Node) ([]bool, error) {
		if n.ID == m.deps.Self {
			return []bool{m.takeOver(u)}, nil
		}
		var taken bool
		err := m.deps.Peers.Call(ctx, n.ID, http.MethodPost, handOverPath, u, &taken)
		cannotTell := err != nil && !errors.Is(err, peercall.ErrNoAnswer) // it runs 0.5.0 or older
		if cannotTell {
			m.deps.Log.Info("a download goes on without its client, because a node of an older version may wait for it; "+
				"`ollamamax pull --cancel` stops it", "model", u.Name, "node", n.Name)
		}
		return []bool{taken || cannotTell}, nil
	})
	return slices.Contains(waits, true)
}

func (m *Models) takeOver(u undo) (taken bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.pulls {
		if r.key == u.Name && r.digest == u.Digest {
			own := u
			r.undo = &own
			taken = true
		}
	}
	return taken
}

func (u undo) command() cluster.Command {
	was := u.Before
	if was.Name == "" || was.Deleted != nil { // a node that was off must still learn of a deletion
		return cluster.Command{Forget: &cluster.Forget{Model: u.Name, Kept: was.Deleted == nil, Seen: u.Version}}
	}
	nodes := append([]cluster.NodeID{}, was.Nodes...) // nil would change nothing
	labels := map[string]string{}
	maps.Copy(labels, was.Labels)
	return cluster.Command{Place: &cluster.Place{
		Model: was.Name, Digest: &was.Digest, Made: was.Made, Replaces: was.Replaces, Seen: u.Version,
		Replicas: &was.Replicas, Nodes: &nodes, Also: was.Also, Labels: &labels, Split: &was.Split, OrWhole: was.OrWhole,
	}}
}

// CancelPull stops the download of a model, whoever has begun it. A version that the cluster had before stays, with its placement.
func (m *Models) CancelPull(ctx context.Context, name string) error {
	key := cluster.CanonicalModel(name)
	view := m.deps.View()
	w, wanted := m.deps.State().WantedModel(key)
	downloading := wanted && !m.isDownloaded(key, w.Digest)
	if downloading && !view.Quorum {
		return fmt.Errorf("cancel the pull of %s: %w", name, cluster.ErrNoQuorum)
	}
	undos, _ := peercall.Gather(ctx, view.Nodes, func(ctx context.Context, n *cluster.Node) (stopped []*undo, err error) {
		if n.ID == m.deps.Self {
			return m.stopPulls(key), nil
		}
		err = m.deps.Peers.Call(ctx, n.ID, http.MethodPost, stopPullsPath, key, &stopped)
		return stopped, err
	})
	switch {
	case !downloading && len(undos) == 0:
		return ErrNoDownload
	case !downloading: // an Ollama was pulling by itself, or the cluster had no quorum when the pull began
		return nil
	}
	for _, u := range undos {
		if u != nil && u.Digest == w.Digest {
			u.Version = w.Version
			return m.apply(ctx, u.command())
		}
	}
	return m.apply(ctx, asHeld(view, w)) // the node that began the pull is gone
}

// stopPulls ends this node's pulls of a model that are still downloading. It returns an undo for each, which may be nil.
func (m *Models) stopPulls(key string) (undos []*undo) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.pulls {
		if r.key == key && (r.digest == "" || !m.isDownloaded(key, r.digest)) {
			r.stop(ErrCancelled)
			undos = append(undos, r.undo)
			r.undo = nil
		}
	}
	return undos
}

func (m *Models) registerWithdrawals(mux *http.ServeMux) {
	mux.HandleFunc("POST "+handOverPath, func(w http.ResponseWriter, r *http.Request) {
		var u undo
		if peercall.Read(w, r, peercall.Small, &u) {
			peercall.Answer(w, m.takeOver(u), nil)
		}
	})
	mux.HandleFunc("POST "+stopPullsPath, func(w http.ResponseWriter, r *http.Request) {
		var key string
		if peercall.Read(w, r, peercall.Small, &key) {
			peercall.Answer(w, m.stopPulls(key), nil)
		}
	})
}
