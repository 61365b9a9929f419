package models

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// An engine that pulls by itself has what this node lacks: the key for private models, the proxy settings of its environment, and the
// knowledge of what it can run. Such a pull needs no spool. It runs as a job without a digest, so operators see it among the transfers
// and can cancel it.

// ownPull is what a job needs to let the engine pull.
type ownPull struct {
	install.Own
	here bool // a user has asked for it, so it may replace the machine's own model
}

// ownPull returns how the engine would pull the model, or why it cannot.
func (p *pull) ownPull() (*ownPull, error) {
	if _, isOllama := p.m.deps.EngineModels(); !isOllama {
		return nil, errors.New("this node has no running Ollama that could try with its own registry key and proxy: " + p.m.whereToPull())
	}
	from, ok := p.m.upstream.ForEngine(p.name)
	if !ok {
		return nil, errors.New("this node's Ollama cannot pull from models.mirror: use a mirror URL without a path, or remove the setting")
	}
	own := &ownPull{Own: install.Own{Name: p.name, From: from, Runner: p.req.Runner, Patience: engineWaits}, here: p.req.OpenPlacement}
	if p.held() != "" {
		own.Patience = engineWaitsIfHeld
	}
	return own, nil
}

// whereToPull returns advice for a user whose node has no Ollama.
func (m *Models) whereToPull() string {
	const most = 3
	var names []string
	for _, n := range m.deps.View().Nodes {
		ready := n.Engine.Can().Stores && n.Engine.Condition == cluster.EngineReady
		if ready && n.ID != m.deps.Self && n.Condition != cluster.Dead && len(names) < most {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return "start Ollama"
	}
	return "pull it on " + strings.Join(names, " or ")
}

// byEngine lets this node's Ollama pull the model. If another way has failed, it tells the user why. final means that the engine got the
// manifest, or that somebody ended the pull.
func (p *pull) byEngine(ctx context.Context, why error) (final bool, err error) {
	own, err := p.ownPull()
	if err != nil {
		return false, err
	}
	if errors.Is(why, upstream.ErrComeBackLater) {
		return false, errors.New("this node's Ollama was not tried either")
	}
	if errors.Is(why, manifest.ErrNoLayers) && p.anybodyHasFiles() {
		return false, errors.New("this node's Ollama was not tried, because it would replace the model with an empty one")
	}
	who := "this node's Ollama"
	if p.m.upstream.Mirrors(p.name) {
		who += ", through models.mirror"
	}
	notice := status(plaintext.Line(fmt.Sprintf("trying with %s: %v", who, why)))
	isMistyped := errors.Is(why, upstream.ErrNoModel) // that is reported only if the engine finds the model
	told := !isMistyped
	if told && why != nil {
		if err := p.say(notice); err != nil {
			return true, err
		}
	}
	req := FetchRequest{Name: p.name.String(), Version: p.m.deps.State().Version, isUsers: true}
	if own.here {
		req.Version = math.MaxUint64 // what others delete does not end a user's own pull
	}
	err = p.m.doJob(ctx, req, own, func(record []byte) error {
		if final = final || install.BeyondManifest(record); !final {
			return nil // the user has seen "pulling manifest"
		}
		if !told {
			told = true
			_ = p.say(notice) // the next call repeats the error
		}
		p.begun()
		return p.say(record)
	})
	if err == nil {
		return true, nil
	}

	final = final || isStopped(ctx, err)
	if said, byEngine := errors.AsType[*install.EngineError](err); byEngine && why == nil {
		return final, errors.New(plaintext.Line(said.Text)) // as Ollama alone would say it
	}
	return final, fmt.Errorf("%s: %w", who, err)
}

// anybodyHasFiles reports whether a node holds a model under the name that is no cloud model. Only cloud models have no layers.
func (p *pull) anybodyHasFiles() bool {
	return slices.ContainsFunc(p.m.deps.View().Replicas(p.key), func(r cluster.Replica) bool {
		return r.Model.RemoteHost() == ""
	})
}

// pullOwn does the work of a job in which the engine pulls.
func (m *Models) pullOwn(ctx context.Context, j *job) error {
	m.mu.Lock()
	j.started = true
	m.mu.Unlock()
	if held, there := m.heldHere(j.name); there && !j.own.here {
		if c, placed := m.owners.ReplicaOf(held); !placed || c.Made {
			return errors.New("it was not tried, because it has its own model with that name: to update that, run `ollama pull` on this node")
		}
	}
	if err := m.install.PullOwn(ctx, j.own.Own, j.progress.Say); err != nil {
		return err
	}
	m.deps.Refresh(ctx)
	m.stock.Look(ctx) // so that other nodes find the files
	held, there := m.heldHere(j.name)
	model, _ := m.stock.Model(held.Digest)
	for _, b := range model.Blobs {
		m.dropHeld(b.Digest) // left over from the cluster's own attempt
	}
	if there && !j.own.here { // the operator may want it only on other machines
		previous, _ := m.owners.Get(j.name)
		held.Asked = previous.Asked
		m.warnUnrecorded(j.name, m.owners.Placed(held, j.request.Version))
	}
	m.tell()
	m.deps.Refresh(ctx)
	return nil
}

// awaitOwnPull makes a fetch wait while the engine pulls the same name by itself, and reports whether that pull brought the model.
// Otherwise Ollama would merge the two downloads, and both would fail if the cluster's did.
func (m *Models) awaitOwnPull(ctx context.Context, j *job) (arrived bool, err error) {
	m.mu.Lock()
	own := m.jobs[target{name: j.name}]
	m.mu.Unlock()
	if own == nil {
		return false, nil
	}
	select {
	case <-own.done:
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
	held, _ := m.heldHere(j.name)
	return own.err == nil && held.Digest == j.digest, nil
}
