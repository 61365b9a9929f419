package gateway

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A create or a copy speaks for its entry node or for the cluster, even if another node carries it out. That node must learn which.

// speakerKey is the context's key for the cluster.NodeID that a forwarded command speaks for.
type speakerKey struct{}

// setSpeakerHeader prepares a request for another node.
func setSpeakerHeader(r *http.Request) {
	if cluster.CallerOf(r.Context()).Unaddressed && cluster.WritesModels(r.URL.Path) {
		r.Header.Set(cluster.UnaddressedHeader, "1")
	}
}

// contextWithSpeaker returns the context for another node's request.
func contextWithSpeaker(r *http.Request) context.Context {
	if !cluster.WritesModels(r.URL.Path) {
		return r.Context()
	}

	caller := cluster.Caller{Unaddressed: r.Header[cluster.UnaddressedHeader] != nil}
	return context.WithValue(r.Context(), speakerKey{}, caller.SpeaksFor(cluster.NodeID(r.RemoteAddr)))
}

// speaksFor returns the machine for which a command speaks, or "" for the cluster.
func (g *Gateway) speaksFor(ctx context.Context) cluster.NodeID {
	if id, isForwarded := ctx.Value(speakerKey{}).(cluster.NodeID); isForwarded {
		return id
	}
	return cluster.CallerOf(ctx).SpeaksFor(g.deps.View().Self)
}
