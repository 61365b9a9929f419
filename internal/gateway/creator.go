package gateway

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A model's creator may later delete it through any node, so the node that makes the model must learn who that is.

// creatorHeader carries the id of the client's API key in a create or a copy for another node.
const creatorHeader = "X-Ollamamax-Creator"

type peersCreator struct{}

func createsModel(r *http.Request) bool {
	return r.URL.Path == "/api/create" || r.URL.Path == "/api/copy"
}

// setCreatorHeader prepares a request for another node.
func setCreatorHeader(r *http.Request) {
	if createsModel(r) {
		r.Header.Set(creatorHeader, cluster.CallerOf(r.Context()).Key)
	}
}

// contextWithCreator returns the context of another node's request, in which creatorOf finds that node's client.
func contextWithCreator(r *http.Request) context.Context {
	if !createsModel(r) {
		return r.Context()
	}
	creator := cluster.CreatorOf(cluster.NodeID(r.RemoteAddr), cluster.Caller{Key: r.Header.Get(creatorHeader)})
	return context.WithValue(r.Context(), peersCreator{}, creator)
}

// creatorOf returns who has sent the create or the copy that the node self serves.
func creatorOf(ctx context.Context, self cluster.NodeID) cluster.Creator {
	if creator, isForwarded := ctx.Value(peersCreator{}).(cluster.Creator); isForwarded {
		return creator
	}
	return cluster.CreatorOf(self, cluster.CallerOf(ctx))
}
