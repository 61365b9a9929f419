package supply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

const (
	// leasePath is followed by a blob's digest. A POST of a leaseRequest acquires or renews the lease, and a DELETE releases it.
	leasePath = "/internal/models/lease/"

	askTimeout     = 30 * time.Second
	releaseTimeout = 2 * time.Second
	renewEvery     = time.Second
	leaseTimeout   = 10 * time.Second // a lease that is not renewed expires after this time
	maxLeases      = 10_000
	// gracePeriod is how long a new leader waits to hear from the nodes that hold leases from the previous leader.
	gracePeriod = 3 * renewEvery
)

// leases are what the leader has granted: each lets one node download a blob from its registry.
type leases struct {
	mu         sync.Mutex
	byDigest   map[string]lease
	graceUntil time.Time // until then, a new leader grants only renewals
}

type lease struct {
	node      cluster.NodeID
	renewedAt time.Time // when it was granted or renewed
}

// holders returns how many nodes are using a lease. After a download has ended, its lease is no longer renewed.
func (l *leases) holders() int {
	l.mu.Lock()
	defer l.mu.Unlock()

	nodes := map[cluster.NodeID]bool{}
	for _, held := range l.byDigest {
		if time.Since(held.renewedAt) < 2*renewEvery {
			nodes[held.node] = true
		}
	}
	return len(nodes)
}

// leaseRequest asks for a lease.
type leaseRequest struct {
	// Renew says that the node is downloading already. A new leader learns of existing leases in this way.
	Renew bool `json:"renew,omitempty"`
	// Without lists the nodes that have the blob but cannot deliver it, for example because they send wrong bytes.
	Without []cluster.NodeID `json:"without,omitempty"`
}

type leaseResponse struct {
	Granted bool `json:"granted,omitempty"`
	// Downloaders is how many nodes are downloading from a registry.
	Downloaders int `json:"downloaders,omitempty"`
}

// RegisterPeers adds the routes by which other nodes ask this one as their leader.
func (x *Supplier) RegisterPeers(mux *http.ServeMux) {
	mux.HandleFunc("POST "+leasePath+"{digest}", func(w http.ResponseWriter, r *http.Request) {
		var req leaseRequest
		if peercall.Read(w, r, peercall.Small, &req) {
			granted, err := x.grant(r.PathValue("digest"), cluster.NodeID(r.RemoteAddr), req)
			peercall.Respond(w, leaseResponse{Granted: granted, Downloaders: x.leases.holders()}, err)
		}
	})

	mux.HandleFunc("DELETE "+leasePath+"{digest}", func(w http.ResponseWriter, r *http.Request) {
		x.release(r.PathValue("digest"), cluster.NodeID(r.RemoteAddr))
		peercall.Respond(w, leaseResponse{}, nil)
	})
}

// Lead is called when this node becomes the leader. It starts without leases, and with a grace period if downloads may be running.
func (x *Supplier) Lead() {
	fetching := slices.ContainsFunc(x.deps.View().Nodes, func(n *cluster.Node) bool {
		return n.Condition != cluster.Dead && len(n.Fetches) > 0
	})

	x.leases.mu.Lock()
	defer x.leases.mu.Unlock()
	x.leases.byDigest = nil
	x.leases.graceUntil = time.Time{}
	if fetching {
		x.leases.graceUntil = time.Now().Add(gracePeriod)
	}
}

// grant gives a blob's lease to one node at a time, for as long as that node renews it. It grants no new lease while
// another node has the blob.
func (x *Supplier) grant(digest string, to cluster.NodeID, req leaseRequest) (bool, error) {
	view := x.deps.View()
	if view.Leader != x.deps.Self {
		return false, cluster.ErrNotLeader
	}
	if !manifest.IsDigest(digest) {
		return false, fmt.Errorf("request a blob from the registry: %q is not a digest", digest)
	}

	dead := map[cluster.NodeID]bool{}
	for _, n := range view.Nodes {
		dead[n.ID] = n.Condition == cluster.Dead
		hasBlob := slices.ContainsFunc(n.Blobs, func(b cluster.Blob) bool { return b.Digest == digest && b.State == cluster.BlobWhole })
		canDeliver := !dead[n.ID] && n.ID != to && !slices.Contains(req.Without, n.ID)
		if hasBlob && canDeliver && !req.Renew {
			return false, nil
		}
	}

	now := time.Now()
	l := &x.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.byDigest, func(_ string, held lease) bool { return now.Sub(held.renewedAt) > leaseTimeout || dead[held.node] })

	held, isLeased := l.byDigest[digest]
	if isLeased && held.node != to {
		return false, nil
	}
	isFull := len(l.byDigest) >= maxLeases
	awaitsRenewals := !req.Renew && now.Before(l.graceUntil)
	if !isLeased && (isFull || awaitsRenewals) {
		return false, nil
	}

	if l.byDigest == nil {
		l.byDigest = map[string]lease{}
	}
	l.byDigest[digest] = lease{node: to, renewedAt: now}
	return true, nil
}

// release ends a blob's lease if the given node holds it.
func (x *Supplier) release(digest string, by cluster.NodeID) {
	x.leases.mu.Lock()
	defer x.leases.mu.Unlock()
	if x.leases.byDigest[digest].node == by {
		delete(x.leases.byDigest, digest)
	}
}

// askForLease asks the leader whether this node may download a blob from its registry.
func (x *Supplier) askForLease(ctx context.Context, digest string, req leaseRequest) (bool, error) {
	response, err := x.askLeader(ctx, digest, req)
	if ctx.Err() == nil {
		x.countDownloaders(response.Downloaders)
	}
	return response.Granted, err
}

func (x *Supplier) askLeader(ctx context.Context, digest string, req leaseRequest) (leaseResponse, error) {
	leader := x.deps.View().Leader
	switch leader {
	case "":
		return leaseResponse{}, fmt.Errorf("there is no leader to choose the node that downloads the model: %w", cluster.ErrNoQuorum)
	case x.deps.Self:
		granted, err := x.grant(digest, leader, req)
		return leaseResponse{Granted: granted, Downloaders: x.leases.holders()}, err
	}

	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ctx, stop := peercall.WhileAlive(ctx, x.deps.View, leader)
	defer stop()
	var response leaseResponse
	err := x.deps.Peers.Call(ctx, leader, http.MethodPost, leasePath+digest, req, &response)
	return response, err
}

// errLeaseLost ends a download: the leader did not hear of this node for so long that it gave the lease to another one.
var errLeaseLost = errors.New("another node is downloading it from the registry")

// renewLease tells the current leader that this node is downloading a blob, until ctx ends. If another node has the
// lease, renewLease calls lost, which must end ctx.
func (x *Supplier) renewLease(ctx context.Context, digest string, lost func(error)) {
	periodic.Every(ctx, renewEvery, func() {
		granted, err := x.askForLease(ctx, digest, leaseRequest{Renew: true})
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			x.deps.Log.Debug("cannot renew a download lease; will retry", "blob", shortDigest(digest), "err", err)
		case !granted:
			lost(errLeaseLost)
		}
	})
}

// giveLeaseBack tells the leader that this node does not download the blob any more, also when ctx has ended.
func (x *Supplier) giveLeaseBack(ctx context.Context, digest string) {
	leader := x.deps.View().Leader
	switch leader {
	case "":
		return
	case x.deps.Self:
		x.release(digest, leader)
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if err := x.deps.Peers.Call(ctx, leader, http.MethodDelete, leasePath+digest, nil, &leaseResponse{}); err != nil {
		x.deps.Log.Debug("cannot release a download lease; it will expire", "blob", shortDigest(digest), "err", err)
	}
}
