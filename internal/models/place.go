package models

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
)

// Place changes which nodes hold a model, and how many. If the cluster does not manage the model yet, Place starts from an existing
// replica. Without a number of replicas, each node in Nodes gets one, and each node in Also adds one. If every node is to hold the model,
// the result lists the nodes that cannot, and why.
func (m *Models) Place(ctx context.Context, p cluster.Place) (cluster.Placed, error) {
	var size int64
	if one := cluster.Replicas(1); p.Split != nil && *p.Split {
		p.Replicas = &one // on the head node, which the leader chooses if no node is named
	}
	numbered := p.Replicas != nil
	if !numbered {
		p.Replicas = oneOnEach(p.Nodes)
	}
	w, desired := m.deps.State().DesiredModel(p.Model)
	if !desired {
		held, ok := m.deps.View().Chosen(p.Model, "/api/tags")
		if !ok || held.Digest == "" {
			return cluster.Placed{}, cluster.Explained(cluster.ErrUnknownModel, "no node's Ollama has "+p.Model)
		}
		held, pulled := portable(m.deps.View(), held)
		p.Digest, p.Made, size = &held.Digest, !pulled, held.Size
		if p.Replicas == nil {
			n := cluster.Replicas(0)
			for _, r := range m.deps.View().Replicas(p.Model) {
				if r.Is(held.Digest) {
					n++
				}
			}
			p.Replicas = &n
		}
		w.Digest = held.Digest
	}
	if len(p.Also) > 0 && !numbered {
		m.addReplicas(&p, w)
	}
	strict := p.Replicas != nil || p.Nodes != nil || p.Labels != nil
	return m.deps.Place(ctx, cluster.PlaceRequest{Place: p, Size: size, Strict: strict})
}

// portable returns the variant of a model that every machine runs, and whether there are variants. Only a registry's models have them.
func portable(view *cluster.View, held cluster.Model) (_ cluster.Model, variants bool) {
	for _, r := range view.Replicas(held.Name) {
		if r.Model.Digest != "" && slices.Contains(r.VariantOf, held.Digest) {
			if held.MLX() {
				return r.Model, true
			}
			return held, true
		}
	}
	return held, false
}

// oneOnEach returns how many replicas are desired if somebody names nodes and no number; nil: no nodes are named.
func oneOnEach(nodes *[]cluster.NodeID) *cluster.Replicas {
	if nodes == nil || len(*nodes) == 0 {
		return nil
	}
	n := cluster.Replicas(len(*nodes))
	return &n
}

// addReplicas adds one desired replica for each node of Also that has none.
func (m *Models) addReplicas(p *cluster.Place, w cluster.Desired) {
	n, may := w.Replicas, slices.Clone(w.Nodes)
	if p.Replicas != nil {
		n = *p.Replicas
	}
	if p.Nodes != nil {
		may = slices.Clone(*p.Nodes)
	}
	if n == cluster.EveryNode {
		return
	}
	limited := len(may) > 0
	for _, id := range p.Also {
		if !slices.Contains(w.Also, id) && !m.deps.View().Holds(id, p.Model, w.Digest) {
			n++
		}
		if !slices.Contains(may, id) {
			may = append(may, id)
		}
	}
	if limited {
		n = min(n, cluster.Replicas(len(may)))
	}
	p.Replicas, p.Seen = &n, cmp.Or(p.Seen, w.Version)
}

// Evacuate copies each of the held models from a node to one other node, and returns when the new replicas are complete. It reports
// progress as Pull does. The cluster keeps these replicas, whatever happens to the node.
func (m *Models) Evacuate(ctx context.Context, from cluster.NodeID, held []cluster.Model, to func(record []byte) error) error {
	for _, of := range held {
		if err := m.evacuate(ctx, from, of, to); err != nil {
			return err
		}
	}
	return nil
}

func (m *Models) evacuate(ctx context.Context, from cluster.NodeID, of cluster.Model, to func(record []byte) error) error {
	w, desired := m.deps.State().DesiredModel(of.Name)
	switch {
	case of.Digest == "":
		return fmt.Errorf("replicate %s: the engine on %s cannot export models", of.Name, m.nameOf(from))
	case desired && !m.deps.View().SameModel(of.Name, of.Digest, w.Digest):
		return fmt.Errorf(
			"replicate %s: other nodes have a different model with that name: give this one a new name with `ollama cp` on %s",
			of.Name, m.nameOf(from))
	}
	n := cluster.Replicas(1)
	if node := m.deps.View().Node(from); node != nil && node.State == cluster.Active {
		n = 2 // the node's own replica counts too
	}
	if desired && (w.Replicas == cluster.EveryNode || w.Replicas > n) {
		n = w.Replicas
	}
	if err := to(status("replicating " + of.Name)); err != nil {
		return err
	}
	request := cluster.PlaceRequest{
		Place: cluster.Place{Model: of.Name, Digest: &of.Digest, Replicas: &n, Made: !desired},
		Size:  of.Size, Strict: n == 1 || n == 2, Awake: true, Manifest: from,
	}
	if desired && len(w.Nodes) > 0 && !slices.ContainsFunc(w.Nodes, func(id cluster.NodeID) bool { return id != from }) {
		request.Place.Nodes = &[]cluster.NodeID{} // only the machine that leaves was allowed to have the model: now any machine is
	}
	placed, err := m.deps.Place(ctx, request)
	fitsNowhere := errors.Is(err, cluster.ErrContradiction) || errors.Is(err, cluster.ErrTooLarge)
	if w.Split && fitsNowhere { // it fits on no other node, so it needs another head node
		for _, head := range otherHeads(m.deps.View(), from) {
			request.Place = cluster.Place{
				Model: of.Name, Digest: &of.Digest, Nodes: &[]cluster.NodeID{head.ID}, Split: &w.Split, OrWhole: w.OrWhole, Seen: w.Version,
			}
			if placed, err = m.deps.Place(ctx, request); !errors.Is(err, cluster.ErrContradiction) {
				break
			}
		}
	}
	if err != nil {
		return err
	}
	placed, err = follower{Models: m}.follow(ctx, request, placed, progress.New(), to)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(placed.Nodes, func(id cluster.NodeID) bool {
		return id != from && m.deps.View().Holds(id, of.Name, of.Digest)
	}) {
		return fmt.Errorf("replicate %s: no other node received it", of.Name)
	}
	return nil
}

// otherHeads returns the other nodes that have an Ollama, the one with the most memory first.
func otherHeads(view *cluster.View, than cluster.NodeID) []*cluster.Node {
	return slices.DeleteFunc(view.ByMemory(), func(n *cluster.Node) bool {
		return n.ID == than || !n.Engine.Can().Stores
	})
}
