package gateway

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// outgoing builds the HTTP request for one attempt.
func (g *Gateway) outgoing(ctx context.Context, x *exchange, req *request) *http.Request {
	// The host is a placeholder, which is replaced when the request is sent to its engine or node.
	u := &url.URL{Scheme: "http", Host: "node", Path: x.r.URL.Path, RawPath: x.r.URL.RawPath, RawQuery: x.r.URL.RawQuery}
	if req.origin == fromGateway {
		u = &url.URL{Scheme: "http", Host: "node", Path: req.Path}
	}

	if req.Infers {
		ctx = cluster.WithRequest(ctx, &req.Request)
	}
	// With this mark, `ollamamax connect` waits out a rate limit instead of failing a retry or a resume.
	if req.origin == fromGateway || x.progress.failed.Load() != nil {
		ctx = context.WithValue(ctx, failingOver{}, true)
	}

	out := (&http.Request{
		Method:     x.r.Method,
		URL:        u,
		Proto:      "HTTP/1.1",
		ProtoMajor: 1,
		ProtoMinor: 1,
		Header:     make(http.Header, len(x.r.Header)),
	}).WithContext(ctx)
	copyHeader(out.Header, x.r.Header)
	dropUnknownOllamaHeaders(cluster.CallerOf(x.r.Context()), out.Header)
	out.Header["X-Request-Id"] = []string{x.id}
	g.passTrace(x, out)

	// The client's headers do not describe a body that the gateway has written for another route.
	if req.origin == fromGateway && req.Path != x.r.URL.Path {
		out.Header["Content-Type"] = []string{"application/json"}
		delete(out.Header, "Accept")
		if req.Path == dialect.MessagesRoute {
			out.Header["Anthropic-Version"] = []string{"2023-06-01"}
		}
	}
	// If the gateway has read the body as plain text, the engine must do the same.
	if req.encoding == "" && req.upload == nil {
		delete(out.Header, "Content-Encoding")
	}
	// The gateway reads the response, so that must not be compressed.
	if req.Infers {
		delete(out.Header, "Accept-Encoding")
	}
	// An empty value keeps net/http from sending its own User-Agent.
	if out.Header.Get("User-Agent") == "" {
		out.Header.Set("User-Agent", "")
	}

	switch {
	case req.upload != nil:
		out.Body = req.upload.attempt()
		out.ContentLength = x.r.ContentLength
	case req.body.Len() > 0:
		out.ContentLength = int64(req.body.Len())
		out.Body = io.NopCloser(req.body.Reader())
		// GetBody allows net/http to send the request twice, which must not happen to one that changes the engine.
		if !req.route.changes() {
			out.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(req.body.Reader()), nil }
		}
	}
	return out
}

// copyHeader copies all headers but the hop-by-hop ones and the gateway's internal ones.
func copyHeader(to, from http.Header) {
	for key, values := range from {
		switch key {
		case "Connection", "Keep-Alive", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
			"Proxy-Authenticate", "Proxy-Authorization":
			continue
		}
		if strings.HasPrefix(key, "X-Ollamamax-") || key == stepHeader {
			continue
		}
		to[key] = values
	}

	// The Connection header may name further hop-by-hop headers.
	for _, field := range from["Connection"] {
		for name := range strings.SplitSeq(field, ",") {
			name = http.CanonicalHeaderKey(strings.TrimSpace(name))
			if name != "Content-Length" {
				delete(to, name)
			}
		}
	}
}
