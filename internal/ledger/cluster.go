package ledger

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

const (
	usedPath  = "/internal/used"  // POST what callers have used through the sender
	usagePath = "/internal/usage" // GET who used what through the node; ?days=N
	auditPath = "/internal/audit" // GET who changed what through the node; with ?refused, who was refused
)

// Cluster connects this node's ledger with those of the other nodes.
type Cluster struct {
	Log   *slog.Logger
	Own   *Ledger
	Self  cluster.NodeID
	View  func() *cluster.View
	Peers peercall.Caller
}

// broadcastTimeout is how long another node may take to accept this node's counts. A node that misses them lets users exceed their limits a
// little.
const broadcastTimeout = 2 * time.Second

// Run runs the node's ledger until ctx ends, and tells all other nodes what callers have used here.
func (c Cluster) Run(ctx context.Context) {
	var informed []nodeRun
	c.Own.Run(ctx, func(changes map[string]Counts) { informed = c.broadcast(ctx, changes, informed) })
}

// nodeRun is one run of a node's process.
type nodeRun struct {
	node cluster.NodeID
	boot uint64
}

// broadcast sends the changes to the nodes that have received every message so far. The others also get all of today's counts: they have
// just started, or could not be reached. It returns the nodes that are informed now.
func (c Cluster) broadcast(ctx context.Context, changes map[string]Counts, informed []nodeRun) []nodeRun {
	ctx, cancel := context.WithTimeout(ctx, broadcastTimeout)
	defer cancel()

	everything := sync.OnceValue(func() map[string]Counts {
		all := c.Own.totals(time.Now())
		maps.Copy(all, changes)
		return all
	})
	others := slices.DeleteFunc(slices.Clone(c.View().Nodes), func(node *cluster.Node) bool {
		return node.ID == c.Self || !node.Punctual()
	})

	reached, missing := peercall.Gather(ctx, others, func(ctx context.Context, node *cluster.Node) ([]nodeRun, error) {
		to := nodeRun{node.ID, node.Boot}
		counts := changes
		if !slices.Contains(informed, to) {
			counts = everything()
		}

		if len(counts) > 0 {
			if err := c.Peers.Call(ctx, node.ID, http.MethodPost, usedPath, counts, &struct{}{}); err != nil {
				return nil, err
			}
		}
		return []nodeRun{to}, nil
	})
	if len(missing) > 0 {
		c.Log.Debug("cannot report this node's usage", "to", missing)
	}
	return reached
}

// Response returns the ledger for a prompt whose client has given the response a name, so that it can be resumed through another node.
func (c Cluster) Response(name string) *Response {
	return &Response{ledger: c.Own, name: name, isLost: c.isLost}
}

// isLost reports whether a node is gone. A client may notice that before the View does, so a node that seems alive is asked.
func (c Cluster) isLost(ctx context.Context, id cluster.NodeID) bool {
	seemsAlive := slices.ContainsFunc(c.View().Nodes, func(n *cluster.Node) bool { return n.ID == id && n.Condition != cluster.Dead })
	if !seemsAlive {
		return true
	}

	// The client's deadline or disconnect must not make a node look lost.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), broadcastTimeout)
	defer cancel()

	// A request for the usage of no days serves as a ping.
	return c.Peers.Call(ctx, id, http.MethodGet, usagePath, nil, new([]api.Usage)) != nil
}

// RegisterPeers adds the routes for other nodes.
func (c Cluster) RegisterPeers(mux *http.ServeMux) {
	mux.HandleFunc("POST "+usedPath, func(w http.ResponseWriter, r *http.Request) {
		var used map[string]Counts
		if peercall.Read(w, r, peercall.Large, &used) {
			c.Own.Receive(cluster.NodeID(r.RemoteAddr), used)
			peercall.Respond(w, struct{}{}, nil)
		}
	})

	serve := func(path string, list func(r *http.Request) (any, error)) {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			all, err := list(r)
			peercall.Respond(w, all, err)
		})
	}
	serve(usagePath, func(r *http.Request) (any, error) {
		// A missing number counts as 0, which gives an empty list.
		days, _ := strconv.Atoi(r.URL.Query().Get("days"))
		return c.Own.Usage(days), nil
	})
	serve(auditPath, func(r *http.Request) (any, error) { return c.Own.Audit(r.URL.Query().Has("refused")) })
}

// Usage returns who used what in the last days, through any node. It also returns the nodes that did not respond.
func (c Cluster) Usage(ctx context.Context, days int) ([]api.Usage, []string) {
	list, missing := peercall.FromAll(ctx, c.Peers, c.View(), fmt.Sprint(usagePath, "?days=", days), func() ([]api.Usage, error) {
		return c.Own.Usage(days), nil
	})
	return Sum(list), missing
}

// Audit returns the last changes, or refusals, through any node, the oldest first. It also returns the nodes that did not respond.
func (c Cluster) Audit(ctx context.Context, refused bool) ([]api.AuditEntry, []string) {
	path := auditPath
	if refused {
		path += "?refused"
	}

	list, missing := peercall.FromAll(ctx, c.Peers, c.View(), path, func() ([]api.AuditEntry, error) { return c.Own.Audit(refused) })
	slices.SortStableFunc(list, func(a, b api.AuditEntry) int { return a.At.Compare(b.At) })
	return list, missing
}
