package connect

import (
	"context"
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

// A node that loses its power or its cable closes no connection. So a node whose responses are all silent is probed. It loses its
// requests only if it misses two probes while another node responds between them. Otherwise this machine's own network may be away for a
// moment, which TCP survives.

const (
	watchEvery   = time.Second
	probeTimeout = 2 * time.Second
	giveUpAfter  = 2 * time.Minute // of silence from all nodes
)

var errSilent = errors.New("the node has stopped responding")

// watch cancels the requests in progress (calls) at nodes that have disappeared.
func (c *Connection) watch(ctx context.Context) {
	for url, silence := range c.silences() {
		if silence < watchEvery || c.isAlive(ctx, url) {
			continue
		}

		// The idle connections may be as dead as the one that the probe has used.
		c.transport.CloseIdleConnections()
		anotherResponds := c.search(ctx, "", []string{url}).ready
		if anotherResponds || silence > giveUpAfter {
			c.abandonUnlessAlive(ctx, url)
		}
	}
}

// abandonUnlessAlive probes a node a second time, and cancels its calls if it is still silent.
func (c *Connection) abandonUnlessAlive(ctx context.Context, url string) {
	if !c.isAlive(ctx, url) && ctx.Err() == nil {
		c.dropEntry(url)
		c.transport.CloseIdleConnections()
		c.eachCall(url, func(call *call) { call.cancel(errSilent) })
	}
}

// isAlive reports whether a node responds to a probe, or sends anything else meanwhile. A node that has closed its port counts as alive,
// because it finishes its requests before it stops. On Windows, whose firewall hides a closed port, a stopping node keeps responding instead.
func (c *Connection) isAlive(ctx context.Context, url string) bool {
	if err := c.probe(ctx, url, probeTimeout).err; err == nil || socket.Refused(err) {
		c.eachCall(url, (*call).markHeard)
	}
	return c.silences()[url] < watchEvery
}

// silences returns how long each node with calls has been silent: since it last responded, or else since its oldest call began.
func (c *Connection) silences() map[string]time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()

	silences := map[string]time.Duration{}
	for call := range c.calls {
		silences[call.url] = max(silences[call.url], time.Since(call.began))
	}
	for call := range c.calls {
		if at := call.heardAt.Load(); at != nil {
			silences[call.url] = min(silences[call.url], time.Since(*at))
		}
	}
	return silences
}

func (c *Connection) eachCall(url string, do func(*call)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for call := range c.calls {
		if call.url == url {
			do(call)
		}
	}
}
