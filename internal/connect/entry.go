package connect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// All requests use one entry node until it fails, because each gateway has its own queue and its own knowledge of speeds.

const (
	healthPath  = "/api/v1/health" // needs no key, and has the node's id
	dialTimeout = 5 * time.Second
	headStart   = 300 * time.Millisecond // of the preferred address, before all others are asked too
)

// address is a URL at which a node has responded.
type address struct{ url, name string }

// probed is the result of asking one address who it is.
type probed struct {
	address
	useful bool // it is not stopping, and reaches an engine
	err    error
}

// Choose is for gateway.Entries. The id is the node's URL.
func (c *Connection) Choose(ctx context.Context, tried []cluster.EngineID) (cluster.NodeID, string, error) {
	var except []string
	for _, id := range tried {
		except = append(except, string(id.Node))
	}
	c.mu.Lock()
	entry, age := c.entry, time.Since(c.checkedAt).Abs()
	c.mu.Unlock()
	if entry.url != "" && age < 2*learnEvery && !slices.Contains(except, entry.url) {
		return cluster.NodeID(entry.url), entry.name, nil
	}
	ctx = context.WithoutCancel(ctx) // other requests share the search
	found, err, _ := c.searches.Do(fmt.Sprint(except), func() (any, error) { return c.findEntry(ctx, except) })
	entry = found.(address)
	return cluster.NodeID(entry.url), entry.name, err
}

// findEntry makes the first useful node that responds the entry node. It prefers the present one, and then the cluster's URL.
func (c *Connection) findEntry(ctx context.Context, except []string) (address, error) {
	c.mu.Lock()
	preferred := cmp.Or(c.entry.url, c.saved.URL)
	c.mu.Unlock()
	found := c.search(ctx, preferred, except)
	if found.err != nil {
		return address{}, found.err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entry != found.address && !c.checkedAt.IsZero() {
		c.cfg.Log.Info("requests now go through "+found.name, "url", found.url)
	}
	c.entry, c.checkedAt = found.address, time.Now().Round(0)
	return c.entry, nil
}

// search returns the first useful node that responds, or else any that does.
func (c *Connection) search(ctx context.Context, preferred string, except []string) probed {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	known := c.known()
	urls := slices.DeleteFunc(known.urls(), func(url string) bool { return slices.Contains(except, url) })
	results := c.probeAll(ctx, urls, preferred)
	best := probed{err: fmt.Errorf("no node of the cluster at %s responds: check that one is running, "+
		"and that this machine is on its network or VPN", known.URL)}
	for range urls {
		switch p := <-results; {
		case p.useful:
			return p
		case best.err != nil && (p.err == nil || errors.Is(p.err, errCertificate) || errors.Is(p.err, errRemoved)):
			best = p
		case best.err != nil && errors.Is(p.err, errMayBeBlocked) && !errors.Is(best.err, errMayBeBlocked):
			best.err = fmt.Errorf("%w. Otherwise, %w", best.err, errMayBeBlocked)
		}
	}
	return best
}

// probeAll returns a channel that gets one result for each URL.
func (c *Connection) probeAll(ctx context.Context, urls []string, preferred string) <-chan probed {
	results := make(chan probed, len(urls))
	for _, url := range urls {
		go func() {
			if url != preferred && slices.Contains(urls, preferred) {
				periodic.Sleep(ctx, headStart)
			}
			results <- c.probe(ctx, url, dialTimeout)
		}()
	}
	return results
}

// probe asks an address for its node id. On another network, the same private address belongs to a stranger.
func (c *Connection) probe(ctx context.Context, url string, timeout time.Duration) probed {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	known, q := c.known(), question{url: url + healthPath}
	if url == known.URL && known.ProbeWithKey {
		q.key = known.Key
	}
	var health api.Health
	status, err := c.ask(ctx, q, &health)
	if q.key != "" && status == http.StatusForbidden { // the key is revoked, and the node will say so
		return probed{address: address{url, url}}
	}
	i := slices.IndexFunc(known.Nodes, func(n node) bool { return n.ID == health.NodeID })
	if i < 0 {
		return probed{err: cmp.Or(err, notANode(url))}
	}
	if health.Services["consensus"] == api.Down && health.Services["p2p"] == api.OK { // it has no quorum although it reaches all its peers
		_, refusal := c.listNodes(ctx, url)
		if errors.Is(refusal, errRemoved) {
			return probed{err: refusal}
		}
	}
	return probed{address: address{url, plaintext.Line(known.Nodes[i].Name)}, useful: err == nil}
}

// dropEntry makes the next request look for an entry node, if the present one has this URL.
func (c *Connection) dropEntry(url string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entry.url == url {
		c.entry = address{}
	}
}

// Reachable returns the sorted names of the nodes that respond within probeTimeout.
func (c *Connection) Reachable(ctx context.Context) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	urls := c.known().urls()
	results := c.probeAll(ctx, urls, "")
	for range urls {
		if p := <-results; p.err == nil {
			names = append(names, p.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
