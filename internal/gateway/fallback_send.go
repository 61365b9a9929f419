package gateway

import (
	"errors"
	"io"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// fallbackHeader names the fallback provider to which the prompt was sent, even if no response came. It is a trailer if
// the header was already sent.
const fallbackHeader = "X-Ollamamax-Reserve"

// sendToFallback sends a request to a fallback provider, through the node that has it.
func (g *Gateway) sendToFallback(to cluster.Target, r *http.Request) (*http.Response, error) {
	x, _ := r.Context().Value(permitKey{}).(*exchange)
	if x == nil {
		return nil, refusedError("the request is not allowed to use the fallback provider " + to.Engine.Name)
	}

	r.Header.Set(cluster.FallbackAllowedHeader, x.fallbackMark(to))
	asked := cluster.RequestOf(r.Context())
	if asked != nil && asked.Unloads {
		keepLoaded(r)
	}

	// The client is told if its prompt has left the cluster. That is noted before the prompt is sent, because another engine's response
	// may reach the client meanwhile.
	onlyLoads := asked != nil && asked.Loads
	isCounted := !x.isFromPeer && r.URL.Path != dialect.ShowRoute && !onlyLoads
	if isCounted {
		x.progress.fallback.Store(&to.Engine.Name)
		x.progress.fallbackSends.Add(1)
	}

	resp, _, err := g.roundTrip(to, local.Call{HTTP: r})
	switch {
	case errors.Is(err, cluster.ErrFallbackFull):
		err = fullError{}
	case errors.Is(err, cluster.ErrFallbackRefused):
		err = refusedError(err.Error())
	case mayHaveArrived(resp, err):
		return resp, err
	}

	// The prompt has not left the cluster after all.
	if isCounted {
		x.progress.fallbackSends.Add(-1)
	}
	return resp, err
}

// mayHaveArrived reports whether a request with this result may have reached its engine.
func mayHaveArrived(resp *http.Response, err error) bool {
	if err != nil {
		return !neverSent(err)
	}
	return resp.Header.Get(RefusedHeader) == "" && resp.Header.Get(fullHeader) == ""
}

// keepLoaded removes keep_alive from a request that would unload the model afterwards. Only a fallback provider's owner
// manages its memory.
func keepLoaded(r *http.Request) {
	if r.GetBody == nil {
		return
	}

	// The body is in memory, so reading it cannot fail.
	body, _ := r.GetBody()
	text, _ := io.ReadAll(body)
	fields, _ := dialect.ReadRequest(r.URL.Path, text)
	if !fields.Object.IsObject() {
		return
	}

	rawjson.Blank(fields.Object, func(key rawjson.Escaped) bool { return key.Is("keep_alive") })
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(rawjson.Pieces{text}.Reader()), nil }
	r.Body, _ = r.GetBody()
}

// usedFallback returns the fallback provider to which the prompt was sent, or "" if it has stayed in the cluster.
func (p *progress) usedFallback() string {
	if p.fallbackSends.Load() == 0 {
		return ""
	}
	return *p.fallback.Load()
}

// setFallbackHeader sets fallbackHeader if the prompt went to a fallback provider. Once the response has begun, it is set as a trailer.
func (x *exchange) setFallbackHeader() {
	name := x.progress.usedFallback()
	header := x.w.Header()
	if name == "" || header.Get(fallbackHeader) != "" {
		return
	}

	if x.status == 0 {
		header.Set(fallbackHeader, name)
	} else {
		header.Set(http.TrailerPrefix+fallbackHeader, name)
	}
}
