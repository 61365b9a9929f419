package connect

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// File is the name of the saved cluster in the data directory.
const File = "connect.json"

const (
	updateEvery = 30 * time.Second
	apiTimeout  = 10 * time.Second
	maxNodes    = 256
	maxList     = 64 << 20 // bytes of a node's response
	maxFile     = 1 << 20
)

var (
	errKey     = errors.New("the cluster needs a valid API key")
	errRemoved = errors.New("is no longer a member of its cluster")
)

// saved is the content of File.
type saved struct {
	URL         string `json:"url"`
	Key         string `json:"key,omitempty"`
	Fingerprint string `json:"fingerprint,omitempty"` // of the certificate at URL, unless the system trusts that
	// ProbeWithKey says that URL shows its node id only to a key, as a node behind a reverse proxy does.
	ProbeWithKey bool   `json:"probe_with_key,omitempty"`
	Nodes        []node `json:"nodes"`
	// RotatedFrom has the ids of the keys that Key replaces. Only ReplaceKey writes it.
	RotatedFrom []string `json:"rotated_from,omitempty"`
}

// node has the fields of a cluster.Node that lead to its API.
type node struct {
	ID          cluster.NodeID `json:"id"`
	Name        string         `json:"name"`
	Addr        string         `json:"api_addr"`
	VPNAddrs    []string       `json:"api_vpn_addrs,omitempty"`
	TLS         bool           `json:"api_tls,omitempty"`
	Fingerprint string         `json:"api_fingerprint,omitempty"`
}

// urls returns the addresses that may get the API key, once a probe has found a member there.
func (s saved) urls() []string {
	urls := []string{s.URL}
	for _, n := range s.Nodes {
		wouldDowngrade := isHTTPS(s.URL) && !n.TLS
		for _, addr := range (&cluster.Node{APIAddr: n.Addr, VPNAddrs: n.VPNAddrs}).APIs() {
			url := cluster.Scheme(n.TLS) + addr
			if !wouldDowngrade && !slices.Contains(urls, url) {
				urls = append(urls, url)
			}
		}
	}
	return urls
}

// known returns the cluster as it is known now.
func (c *Connection) known() saved {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.saved
}

// load returns the saved cluster, or the zero value.
func (c *Connection) load() (s saved, err error) {
	s, c.written, err = readSaved(c.cfg.DataDir)
	// RotatedFrom must not be written back, because this process may save another key.
	s.RotatedFrom = nil
	return s, err
}

// readSaved returns the cluster that is saved in a data directory, or the zero value, and the text of its file.
func readSaved(dataDir string) (s saved, text []byte, err error) {
	file := filepath.Join(dataDir, File)
	text, err = input.ReadFile(file, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil, nil
	}

	if err == nil {
		err = bounded.Unmarshal(text, &s)
	}
	if err != nil {
		return saved{}, text, fmt.Errorf("read %s: %w: run `ollamamax connect URL --token KEY` to replace it", file, err)
	}
	return s, text, nil
}

// save writes the known cluster to File, if it has changed.
func (c *Connection) save() error {
	text, err := json.MarshalIndent(c.known(), "", "  ")
	if err != nil || bytes.Equal(text, c.written) {
		return err
	}
	if err := atomicfile.Write(filepath.Join(c.cfg.DataDir, File), text); err != nil {
		return fmt.Errorf("save the list of nodes: %w", err)
	}
	c.written = text
	return nil
}

// keepNodesUpdated updates the list of nodes periodically, until ctx ends.
func (c *Connection) keepNodesUpdated(ctx context.Context) {
	var last error
	periodic.Every(ctx, updateEvery, func() {
		// Adopt a rotated key first, or the update might save the old one again.
		c.followSavedKey()
		err := c.updateNodes(ctx)

		// A series of failures is logged once, and again when the key becomes or stops being the cause.
		isNew := last == nil || errors.Is(err, errKey) != errors.Is(last, errKey)
		if err != nil && isNew && ctx.Err() == nil {
			c.cfg.Log.Warn("cannot update the list of nodes", "err", err)
		}
		last = err
	})
}

// updateNodes finds an entry node, and saves the members that it lists.
func (c *Connection) updateNodes(ctx context.Context) error {
	entry, err := c.findEntry(ctx, nil)
	if err != nil {
		return err
	}

	err = c.updateNodesFrom(ctx, entry.url)
	if !errors.Is(err, errKey) {
		return err
	}
	if other, ok := c.switchToAccepting(ctx, entry.url); ok {
		return c.updateNodesFrom(ctx, other.url)
	}
	return err
}

// listedNode is a node with the fields that are not saved.
type listedNode struct {
	node
	Leader bool   `json:"leader"`
	Left   string `json:"left"`
}

// listNodes returns the members that one node lists.
func (c *Connection) listNodes(ctx context.Context, url string) ([]listedNode, error) {
	var list struct {
		Nodes []listedNode `json:"nodes"`
	}
	status, err := c.callAPI(ctx, apiRequest{url: url + "/api/v1/nodes", key: c.known().Key}, &list)

	switch {
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		// The node may refuse the key because it has left the cluster.
		c.dropEntry(url)
		return nil, fmt.Errorf("%w: ask an admin for one, and run `ollamamax connect %s --token KEY` (%w)", errKey, c.known().URL, err)
	case err != nil:
		return nil, fmt.Errorf("ask %s for its nodes: %w", url, err)
	case len(list.Nodes) == 0:
		return nil, notANode(url)
	case len(list.Nodes) == 1 && list.Nodes[0].Left != "":
		c.dropEntry(url)
		return nil, removedError(url)
	}
	return list.Nodes[:min(len(list.Nodes), maxNodes)], nil
}

func removedError(url string) error {
	return fmt.Errorf("%s %w: check that another node is running, "+
		"or run `ollamamax connect URL --token KEY` with the address of one", url, errRemoved)
}

// updateNodesFrom saves the members that one node lists.
func (c *Connection) updateNodesFrom(ctx context.Context, url string) error {
	listed, err := c.listNodes(ctx, url)
	if err != nil {
		return err
	}

	// If a cluster really has only one node, that is its leader. Any other node that lists only itself does not know the members yet.
	if len(listed) == 1 && !listed[0].Leader && len(c.known().Nodes) > 1 {
		return c.save()
	}

	nodes := make([]node, len(listed))
	c.mu.Lock()
	for i, n := range listed {
		nodes[i] = n.node
		// A node that has just started does not know the addresses of those that are away.
		savedIndex := slices.IndexFunc(c.saved.Nodes, func(old node) bool { return old.ID == n.ID })
		if savedIndex >= 0 && n.Addr == "" {
			nodes[i] = c.saved.Nodes[savedIndex]
		}
	}
	c.saved.Nodes = nodes
	c.mu.Unlock()
	return c.save()
}

// apiRequest is a request that this package sends on its own behalf. It is a POST if it has a body, and otherwise a GET.
type apiRequest struct {
	url, key string
	body     any
}

// callAPI sends a request, and decodes the response into result, whatever its status. The status is 0 without a response.
// Redirects are not followed.
func (c *Connection) callAPI(ctx context.Context, q apiRequest, result any) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()

	method := http.MethodGet
	var body []byte
	if q.body != nil {
		method = http.MethodPost
		// The body has only strings, so it always marshals.
		body, _ = json.Marshal(q.body)
	}
	r, err := http.NewRequestWithContext(ctx, method, q.url, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	r.Header.Set("Content-Type", "application/json")
	// With this header, the request does not wake an idle cluster.
	r.Header.Set("Cache-Control", "max-stale")
	setKey(r.Header, q.key)

	resp, err := c.transport.RoundTrip(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, err := bounded.ReadAll(resp.Body, maxList)
	if err == nil {
		err = bounded.Unmarshal(text, result)
	}
	if resp.StatusCode < http.StatusMultipleChoices {
		return resp.StatusCode, err
	}

	var refusal api.ErrorBody
	if bounded.Unmarshal(text, &refusal) == nil && refusal.Error != nil {
		return resp.StatusCode, errors.New(plaintext.Line(refusal.Error.Message))
	}
	return resp.StatusCode, fmt.Errorf("status %d", resp.StatusCode)
}
