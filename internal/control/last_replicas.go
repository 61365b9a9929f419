package control

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// departure says what becomes of a node that is taken out of service.
type departure int

const (
	staysInCluster departure = iota // other nodes can still copy its models
	leavesCluster
)

// guardLastReplicas wraps a handler that takes a node out of service: the node in the path, or else this node. It refuses the request
// with 409 if that node has the only replica of a model, or if a model that is split across nodes needs its memory.
//
// With ?copy=true it first copies such replicas to other nodes, unless the node is offline, and responds with a stream of progress.
// With ?force=true it checks nothing. That is also the default for a program that access.mode: trusted has let in without a key.
func (c *Control) guardLastReplicas(next func(*http.Request) (int, any, error), how departure) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v := c.deps.View()
		state := c.deps.State()
		id := v.Self
		if name := r.PathValue("node"); name != "" {
			// An unknown name passes the checks, and next reports it.
			m, _ := state.Member(name)
			id = m.ID
		}

		params, err := boolParams(r.URL.Query(), "force", "copy")
		if err != nil {
			c.failWith(w, r, err)
			return
		}
		who := cluster.CallerOf(r.Context())
		force := params["force"] || (who.Trusted && !params["copy"])

		lastReplicas := v.OnlyOn(id)
		splitModels := splitModelsNeeding(v, state, id)
		isNeeded := len(lastReplicas) > 0 || len(splitModels) > 0
		switch {
		case force || !isNeeded:
			if how == leavesCluster {
				c.giveUpCopies(r.Context(), lastReplicas)
			}
			c.handle(next)(w, r)
		case len(lastReplicas) == 0:
			c.fail(w, http.StatusConflict, &api.Error{
				Code:    api.CodeLastLender,
				Message: strings.Join(splitModels, ", ") + " cannot run without the memory that " + v.NameOrID(id) + " provides",
				Hint:    "set engine.lend on another node first, or continue with --force",
			})
		case params["copy"] && !isOffline(v, id):
			s := newStream(w, r)
			err := c.evacuateBefore(next, s, id, lastReplicas)
			c.endStream(s, err)
		default:
			c.fail(w, http.StatusConflict, lastReplicaError(v, id, lastReplicas, who))
		}
	}
}

// evacuateBefore copies models from a node to other nodes, and then calls next. It writes the progress to the stream.
func (c *Control) evacuateBefore(next func(*http.Request) (int, any, error), s *stream, from cluster.NodeID, models []cluster.Model) error {
	if err := c.deps.Evacuate(s.r.Context(), from, models, s.write); err != nil {
		return withHint{err, "the node is left as it was. Try again, or use --force to continue without the uncopied models"}
	}
	if _, _, err := next(s.r); err != nil {
		return err
	}
	return s.write([]byte(`{"status":"` + api.Success + `"}`))
}

// giveUpCopies ends the copies of users' own models whose last replica is about to leave the cluster. The leader would try in vain to
// finish them. Any other copy goes on from the model's registry.
func (c *Control) giveUpCopies(ctx context.Context, models []cluster.Model) {
	// Neither a slow node nor an error may hold up the removal. A copy that goes on reports that it has no source.
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	for _, m := range models {
		if desired, _ := c.deps.State().DesiredModel(m.Name); !desired.Made || len(c.deps.View().Copies(m.Name)) == 0 {
			continue
		}
		_, _ = c.deps.CancelCopies(ctx, m.Name, "")

		desired, _ := c.deps.State().DesiredModel(m.Name)
		if len(c.deps.View().Replicas(m.Name)) == 1 {
			forget := &cluster.Forget{Model: desired.Name, Kept: true, Seen: desired.Version}
			_ = c.deps.Apply(ctx, cluster.Command{At: c.deps.Now(), Forget: forget})
		}
	}
}

func isOffline(v *cluster.View, id cluster.NodeID) bool {
	n := v.Node(id)
	return n != nil && n.Condition == cluster.Dead
}

// lastReplicaError tells a caller that only one node has these models, and how to continue.
func lastReplicaError(v *cluster.View, id cluster.NodeID, models []cluster.Model, who cluster.Caller) *api.Error {
	last := &api.LastReplicas{Offline: isOffline(v, id)}
	var names []string
	isCounted := map[string]bool{}
	for _, m := range models {
		names = append(names, m.Name)
		last.Models = append(last.Models, api.LastReplica{Name: m.Name, Size: m.Size})

		if weights := cmp.Or(m.Blob, m.Digest, m.Name); !isCounted[weights] {
			isCounted[weights] = true
			last.Size += m.Size
		}
	}

	hint := "use --copy to create replicas on other nodes first, or --force to continue anyway"
	inAPI := "?copy=true or ?force=true"
	if last.Offline {
		hint = "that node is offline: start it, or use --force to continue without these models"
		inAPI = "?force=true"
	}
	if who.Key == "" {
		hint += ". In the API, add " + inAPI + "; access.mode: trusted skips this check"
	}

	message := "only " + v.NameOrID(id) + " can serve " + strings.Join(names, ", ")
	return &api.Error{Code: api.CodeLastCopy, Message: message, Hint: hint, LastReplicas: last}
}

// withReplicaGuard adds the parameters and the response of guardLastReplicas to a route's description.
func (o *operation) withReplicaGuard() *operation {
	return o.givesAs(200, ndjsonType, api.Progress{}).
		query("copy", "boolean", "First replicate the models that only this node has, and stream the progress.").
		query("force", "boolean", "Continue even if a model needs this node.")
}

// splitModelsNeeding returns the running split models that would surely lack memory without a node. A split model is stored on its head
// node, which also uses the memory that other nodes offer.
func splitModelsNeeding(v *cluster.View, state *cluster.State, id cluster.NodeID) (models []string) {
	if !offersMemory(v.Node(id)) {
		return nil
	}

	for _, head := range v.Nodes {
		if head.ID == id {
			continue
		}

		var stillOffered int64
		for _, n := range v.Nodes {
			if n != head && n.ID != id && offersMemory(n) {
				stillOffered += n.Lends.Total
			}
		}

		// A total of 0 means that the size is unknown.
		own := head.ForModels()
		for _, m := range head.Models {
			// This is the least that the head node will ask for. A larger default window of its Ollama may not apply to a split.
			need := m.MemoryNeeded(min(m.Context, cluster.UsualContext))

			placement, _ := state.DesiredModel(m.Name)
			runsSplit := m.Spread != "" && !m.CannotRun
			fitsOwnGPUs := own.Fast.Total > 0 && need <= own.Fast.Total
			canRunAlone := placement.OrWhole || fitsOwnGPUs
			lacksMemory := stillOffered == 0 || (own.All.Total > 0 && need > own.All.Total+stillOffered)
			if runsSplit && !canRunAlone && lacksMemory {
				models = append(models, m.Name)
			}
		}
	}
	return models
}

// offersMemory reports whether split models can use a node's memory now.
func offersMemory(n *cluster.Node) bool {
	if n == nil || n.Lends == nil {
		return false
	}
	hasRPCServer := n.Lends.Version != ""
	return hasRPCServer && n.Condition != cluster.Dead && n.State == cluster.Active
}
