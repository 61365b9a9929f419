package gateway

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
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

// noteUse tells Models of a prompt from one of this machine's own clients, so that its replica outlives a deletion at the model's source.
// It does not matter which node serves the prompt, because the client neither chooses nor sees that.
func (g *Gateway) noteUse(x *exchange, req *request) {
	isPrompt := req.route.does.Effect == dialect.Infers && !req.isUnload()
	isOwnClient := req.origin == fromClient && !x.isSelfTest() && !cluster.CallerOf(x.ctx).Unaddressed
	if isPrompt && isOwnClient && g.deps.Models != nil {
		g.deps.Models.NoteUse(req.Key())
	}
}
