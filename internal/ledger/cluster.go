package node

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/ledger"
	"github.com/ollamamax/ollamamax/internal/peercall"
)

// tellTimeout is how long another node may take to hear what was used here. A node that does not hear it lets people use a little more.
const tellTimeout = 2 * time.Second

// tellUsed tells all other nodes what people with limits have used here.
func (n *Node) tellUsed(ctx context.Context, used map[string]ledger.Counts) {
	ctx, cancel := context.WithTimeout(ctx, tellTimeout)
	defer cancel()
	others := slices.DeleteFunc(slices.Clone(n.View().Nodes), func(node *cluster.Node) bool { return node.ID == n.id || node.Condition != cluster.Alive })
	_, missing := peercall.Gather(ctx, others, func(ctx context.Context, node *cluster.Node) ([]struct{}, error) {
		return nil, n.peers.Call(ctx, node.ID, http.MethodPost, usedPath, used, &struct{}{})
	})
	if len(missing) > 0 {
		n.log.Debug("cannot tell what was used here", "to", missing)
	}
}

// serveLedger adds the routes for other nodes.
func (n *Node) serveLedger(mux *http.ServeMux) {
	mux.HandleFunc("POST "+usedPath, func(w http.ResponseWriter, r *http.Request) {
		var used map[string]ledger.Counts
		if peercall.Read(w, r, peercall.Large, &used) {
			n.ledger.Hear(cluster.NodeID(r.RemoteAddr), used)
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
		return n.ledger.Usage(days), nil
	})
	serve(auditPath, func(r *http.Request) (any, error) { return n.ledger.Audit(r.URL.Query().Has("refused")) })
}

// usage returns who used what in the last days, through any node.
func (n *Node) usage(ctx context.Context, days int) ([]api.Usage, []string) {
	list, missing := peercall.FromAll(ctx, n.peers, n.View(), fmt.Sprint(usagePath, "?days=", days), func() ([]api.Usage, error) { return n.ledger.Usage(days), nil })
	return ledger.Sum(list), missing
}

// audit returns the last changes, or refusals, through any node, the oldest first.
func (n *Node) audit(ctx context.Context, refused bool) ([]api.AuditEntry, []string) {
	path := auditPath
	if refused {
		path += "?refused"
	}
	list, missing := peercall.FromAll(ctx, n.peers, n.View(), path, func() ([]api.AuditEntry, error) { return n.ledger.Audit(refused) })
	slices.SortStableFunc(list, func(a, b api.AuditEntry) int { return a.At.Compare(b.At) })
	return list, missing
}
