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
	headStart   = 300 * time.Millisecond // how long only the preferred address is probed, before all others are too
)

// address is a URL at which a node has responded.
type address struct{ url, name string }

// probeResult is the result of asking one address who it is.
type probeResult struct {
	address
	route route
	ready bool // it is not stopping, and reaches an engine
	err   error
}

// Choose returns the URL and the name of the entry node for a request, leaving out the nodes that it has tried.
// It implements gateway.Entries, for which the URL serves as the node's id.
func (c *Connection) Choose(ctx context.Context, tried []cluster.EngineID) (cluster.NodeID, string, error) {
	var except []string
	for _, id := range tried {
		except = append(except, string(id.Node))
	}

	c.dropEntryIfMoved()

	// The periodic update of the node list also checks the entry node. If that is overdue, as after a sleep, search again.
	c.mu.Lock()
	entry := c.entry
	age := time.Since(c.checkedAt).Abs()
	c.mu.Unlock()
	if entry.url != "" && age < 2*updateEvery && !slices.Contains(except, entry.url) {
		return cluster.NodeID(entry.url), entry.name, nil
	}

	// Other requests share the search, so this one must not cancel it.
	ctx = context.WithoutCancel(ctx)
	found, err, _ := c.searches.Do(fmt.Sprint(except), func() (any, error) { return c.findEntry(ctx, except) })
	entry = found.(address)
	return cluster.NodeID(entry.url), entry.name, err
}

// findEntry makes the first ready node that responds the entry node. It prefers the present one, and then the cluster's URL.
func (c *Connection) findEntry(ctx context.Context, except []string) (address, error) {
	c.mu.Lock()
	preferred := cmp.Or(c.entry.url, c.saved.URL)
	c.mu.Unlock()

	found := c.search(ctx, preferred, except)
	if found.err != nil {
		return address{}, found.err
	}
	c.setEntry(found)
	return found.address, nil
}

// switchToAccepting makes a node that accepts the saved key the entry node, in place of one that refuses it, and reports whether there is
// one. A node that has left the cluster refuses the key, and may be in use as a cluster of its own.
func (c *Connection) switchToAccepting(ctx context.Context, refusing string) (address, bool) {
	except := []string{refusing}
	for {
		found := c.search(ctx, "", except)
		if !found.ready {
			return address{}, false
		}
		if c.checkKey(ctx, found.url) == nil {
			c.setEntry(found)
			return found.address, true
		}
		except = append(except, found.url)
	}
}

func (c *Connection) setEntry(found probeResult) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isFirstEntry := c.checkedAt.IsZero()
	if c.entry != found.address && !isFirstEntry {
		c.cfg.Log.Info("requests now go through "+found.name, "url", found.url)
	}
	c.entry = found.address
	c.route = found.route
	// Round(0) strips the monotonic clock, which may stop while the machine sleeps.
	c.checkedAt = time.Now().Round(0)
}

// search returns the first ready node that responds, or else any that does. If none does, the result has the most helpful error.
func (c *Connection) search(ctx context.Context, preferred string, except []string) probeResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	known := c.known()
	urls := slices.DeleteFunc(known.urls(), func(url string) bool { return slices.Contains(except, url) })
	results := c.probeAll(ctx, urls, preferred)

	best := probeResult{err: fmt.Errorf("no node of the cluster at %s responds: check that one is running, "+
		"and that this machine is on its network or VPN", known.URL)}
	for range urls {
		result := <-results
		if result.ready {
			return result
		}
		if best.err == nil {
			continue
		}

		hasSpecificError := errors.Is(result.err, errCertificate) || errors.Is(result.err, errRemoved)
		if result.err == nil || hasSpecificError {
			best = result
		} else if errors.Is(result.err, errMayBeBlocked) && !errors.Is(best.err, errMayBeBlocked) {
			best.err = fmt.Errorf("%w. Otherwise, %w", best.err, errMayBeBlocked)
		}
	}
	return best
}

// probeAll returns a channel that gets one result for each URL.
func (c *Connection) probeAll(ctx context.Context, urls []string, preferred string) <-chan probeResult {
	results := make(chan probeResult, len(urls))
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

// probe checks that an address has the id of a known node. On another network, the same private address may belong to a stranger.
func (c *Connection) probe(ctx context.Context, url string, timeout time.Duration) probeResult {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	known := c.known()
	q := apiRequest{url: url + healthPath}
	if url == known.URL && known.ProbeWithKey {
		q.key = known.Key
	}
	var health api.Health
	var taken route
	status, err := c.callAPI(c.recordRoute(ctx, &taken), q, &health)

	// A node that refuses a revoked key still gets the requests, so that it can tell the client why.
	if q.key != "" && status == http.StatusForbidden {
		return probeResult{url: url, name: url, route: taken}
	}

	i := slices.IndexFunc(known.Nodes, func(n node) bool { return n.ID == health.NodeID })
	if i < 0 {
		return probeResult{err: cmp.Or(err, notANode(url))}
	}
	if health.HasLeft {
		c.dropEntry(url)
		return probeResult{err: removedError(url)}
	}
	return probeResult{url: url, name: plaintext.Line(known.Nodes[i].Name), route: taken, ready: err == nil}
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
