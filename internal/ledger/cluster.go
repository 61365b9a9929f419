package ledger

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/peercall"
)

const (
	usedPath  = "/internal/used"  // POST what those with limits have used of the sender
	usagePath = "/internal/usage" // GET who used what through the node; ?days=N
	auditPath = "/internal/audit" // GET who changed what through the node; ?refused who was refused
)

// Cluster connects this node's ledger with those of the other nodes.
type Cluster struct {
	Log   *slog.Logger
	Own   *Ledger
	Self  cluster.NodeID
	View  func() *cluster.View
	Peers peercall.Caller
}

// tellTimeout is how long another node may take to hear what was used here. A node that does not hear it lets people use a little more.
const tellTimeout = 2 * time.Second

// Tell tells all other nodes what people with limits have used here.
func (c Cluster) Tell(ctx context.Context, used map[string]Counts) {
	ctx, cancel := context.WithTimeout(ctx, tellTimeout)
	defer cancel()
	others := slices.DeleteFunc(slices.Clone(c.View().Nodes), func(node *cluster.Node) bool { return node.ID == c.Self || node.Condition != cluster.Alive })
	_, missing := peercall.Gather(ctx, others, func(ctx context.Context, node *cluster.Node) ([]struct{}, error) {
		return nil, c.Peers.Call(ctx, node.ID, http.MethodPost, usedPath, used, &struct{}{})
	})
	if len(missing) > 0 {
		c.Log.Debug("cannot report this node's usage", "to", missing)
	}
}

// RegisterPeers adds the routes for other nodes.
func (c Cluster) RegisterPeers(mux *http.ServeMux) {
	mux.HandleFunc("POST "+usedPath, func(w http.ResponseWriter, r *http.Request) {
		var used map[string]Counts
		if peercall.Read(w, r, peercall.Large, &used) {
			c.Own.Hear(cluster.NodeID(r.RemoteAddr), used)
			peercall.Answer(w, struct{}{}, nil)
		}
	})
	serve := func(path string, list func(r *http.Request) (any, error)) {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			all, err := list(r)
			peercall.Answer(w, all, err)
		})
	}
	serve(usagePath, func(r *http.Request) (any, error) {
		days, _ := strconv.Atoi(r.URL.Query().Get("days")) // 0: none
		return c.Own.Usage(days), nil
	})
	serve(auditPath, func(r *http.Request) (any, error) { return c.Own.Audit(r.URL.Query().Has("refused")) })
}

// Usage returns who used what in the last days, through any node.
func (c Cluster) Usage(ctx context.Context, days int) ([]api.Usage, []string) {
	list, missing := peercall.FromAll(ctx, c.Peers, c.View(), fmt.Sprint(usagePath, "?days=", days), func() ([]api.Usage, error) { return c.Own.Usage(days), nil })
	return Sum(list), missing
}

// Audit returns the last changes, or refusals, through any node, the oldest first.
func (c Cluster) Audit(ctx context.Context, refused bool) ([]api.AuditEntry, []string) {
	path := auditPath
	if refused {
		path += "?refused"
	}
	list, missing := peercall.FromAll(ctx, c.Peers, c.View(), path, func() ([]api.AuditEntry, error) { return c.Own.Audit(refused) })
	slices.SortStableFunc(list, func(a, b api.AuditEntry) int { return a.At.Compare(b.At) })
	return list, missing
}
