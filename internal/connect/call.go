package connect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A call is a client's request that is in progress at a node. It wraps the body of the response, to record when the node was last
// heard, so that the request can be cancelled if the node disappears.
type call struct {
	io.ReadCloser
	owner   *Connection
	url     string // of the node
	cancel  context.CancelCauseFunc
	began   time.Time
	heardAt atomic.Pointer[time.Time] // when the node last sent data or answered a probe
}

// RoundTrip sends a client's request to a node, for gateway.Entries. The relay passes the node's whole URL, as Choose has returned
// it, in r.URL.Host.
func (c *Connection) RoundTrip(r *http.Request) (*http.Response, error) {
	to, err := url.Parse(r.URL.Host + r.URL.RequestURI())
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancelCause(r.Context())
	call := &call{ReadCloser: http.NoBody, owner: c, url: r.URL.Host, cancel: cancel, began: time.Now()}
	c.mu.Lock()
	c.calls[call] = true
	c.mu.Unlock()

	out := r.WithContext(ctx)
	out.URL = to
	out.Header.Set(cluster.UnaddressedHeader, "1")
	usesSavedKey := c.authorize(out.Header)
	resp, err := c.transport.RoundTrip(out)
	if err == nil {
		call.ReadCloser = resp.Body
		resp.Body = call
		err = c.checkStatus(ctx, call.url, resp.StatusCode)
	}
	if err == nil {
		if usesSavedKey {
			c.explainRefusal(ctx, call.url, resp)
		}
		return resp, nil
	}

	// Unless the client has given up, the node is to blame, and the next request looks for another one.
	_ = call.Close()
	if r.Context().Err() == nil {
		c.dropEntry(call.url)
	}
	return nil, err
}

// authorize adds the API key, unless the client has a key of a cluster itself. It removes what marks the request as a browser's,
// because the origin was checked here.
func (c *Connection) authorize(h http.Header) (added bool) {
	for _, name := range []string{"Origin", "Referer", "Cookie", "Sec-Fetch-Site", "Sec-Fetch-Mode", "Expect"} {
		delete(h, name)
	}
	if strings.Contains(h.Get("Authorization")+h.Get("X-Api-Key"), cluster.KeyPrefix) {
		return false
	}

	delete(h, "Authorization")
	delete(h, "X-Api-Key")
	setKey(h, c.known().Key)
	return true
}

func setKey(h http.Header, key string) {
	if key != "" {
		h.Set("Authorization", "Bearer "+key)
	}
}

// checkStatus returns an error if the request should fail over. That is so after a status of 502 to 504, if this node cannot serve
// requests and another one can. The node may be stopping, or dead behind a proxy. It is also so if this node refuses the saved key, and
// another one accepts it or this one says that it has left the cluster.
func (c *Connection) checkStatus(ctx context.Context, url string, status int) error {
	isRefusal := status == http.StatusUnauthorized || status == http.StatusForbidden
	if isRefusal && c.checkKey(ctx, url) != nil {
		if _, ok := c.switchToAccepting(ctx, url); ok {
			return fmt.Errorf("refused the API key with status %d", status)
		}
		if err := c.probe(ctx, url, probeTimeout).err; errors.Is(err, errRemoved) {
			return err
		}
	}

	unavailable := status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout
	if !unavailable || c.probe(ctx, url, probeTimeout).ready {
		return nil
	}
	if other := c.search(ctx, "", []string{url}); other.ready {
		return fmt.Errorf("returned status %d", status)
	}
	return nil
}

func (call *call) markHeard() { call.heardAt.Store(new(time.Now())) }

func (call *call) Read(b []byte) (int, error) {
	n, err := call.ReadCloser.Read(b)
	if n > 0 {
		call.markHeard()
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		call.owner.dropEntry(call.url)
	}
	return n, err
}

func (call *call) Close() error {
	defer call.cancel(nil)
	call.owner.mu.Lock()
	delete(call.owner.calls, call)
	call.owner.mu.Unlock()
	return call.ReadCloser.Close()
}
