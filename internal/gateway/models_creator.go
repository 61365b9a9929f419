package gateway

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Who has sent a create or a copy decides what it may replace, and who may later delete the model. So the node that makes the model
// must learn that.

// creatorHeader carries the client's Caller.CreatorID in a create or a copy for another node.
const creatorHeader = "X-Ollamamax-Creator"

type peersCaller struct{}

// forwardedCaller is the client of another node.
type forwardedCaller struct {
	entry  cluster.NodeID
	caller cluster.Caller
}

// createsModel reports whether a request gives a new model its name, which the upload of a blob does not.
func createsModel(r *http.Request) bool {
	does := dialect.RouteAt(r.URL.Path)
	return does.Has(dialect.MakesModel) && does.Effect == dialect.ChangesEngine
}

// setCreatorHeader prepares a request for another node.
func setCreatorHeader(r *http.Request) {
	if !createsModel(r) {
		return
	}

	caller := cluster.CallerOf(r.Context())
	r.Header.Set(creatorHeader, caller.CreatorID())
	if caller.Unaddressed {
		r.Header.Set(cluster.UnaddressedHeader, "1")
	}
}

// contextWithCreator returns the context of another node's request, in which senderOf finds that node's client.
func contextWithCreator(r *http.Request) context.Context {
	if !createsModel(r) {
		return r.Context()
	}

	caller := cluster.Caller{
		Key:          r.Header.Get(creatorHeader),
		Unaddressed:  r.Header[cluster.UnaddressedHeader] != nil,
		OnOllamaPort: r.Header[guestHeader] != nil,
	}
	return context.WithValue(r.Context(), peersCaller{}, forwardedCaller{entry: cluster.NodeID(r.RemoteAddr), caller: caller})
}

// senderOf returns who has sent the create or the copy that this node serves.
func (g *Gateway) senderOf(ctx context.Context) cluster.Sender {
	v := g.deps.View()
	if forwarded, isForwarded := ctx.Value(peersCaller{}).(forwardedCaller); isForwarded {
		return v.SenderOf(forwarded.entry, forwarded.caller)
	}
	return v.SenderOf(v.Self, cluster.CallerOf(ctx))
}
