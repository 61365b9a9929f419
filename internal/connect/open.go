package connect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// ErrNoURL says that there is neither a URL nor a saved cluster.
var ErrNoURL = errors.New("no cluster is saved on this machine: run `ollamamax connect URL --token KEY`, or give an invitation link as URL")

// Open checks the URL and the key, learns the nodes, and saves all that in the data directory. For a cluster that is saved already, it
// succeeds even if no node responds. After an error, the saved cluster is unchanged.
func Open(ctx context.Context, cfg Config) (*Connection, error) {
	c := newConnection(cfg)
	if err := c.open(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func newConnection(cfg Config) *Connection {
	cfg.Network = netx.OrSystem(cfg.Network)
	c := &Connection{cfg: cfg, calls: map[*call]bool{}}
	c.transport = &http.Transport{
		DialContext:            c.dial,
		DialTLSContext:         c.dialTLS,
		MaxIdleConnsPerHost:    32,
		IdleConnTimeout:        time.Minute,
		DisableCompression:     true,
		MaxResponseHeaderBytes: 64 << 10,
	}
	return c
}

func (c *Connection) open(ctx context.Context) error {
	given, err := parseLink(c.cfg)
	if err != nil {
		return err
	}

	// An unreadable file matters only if the user has given no URL with which to replace it.
	old, err := c.load()
	if given.url == "" && old.URL == "" {
		return cmp.Or(err, ErrNoURL)
	}

	if err := makePrivateFolder(c.cfg.DataDir); err != nil {
		return fmt.Errorf("create the data directory: %w: choose another one with --data-dir", err)
	}
	if given.invitation != "" {
		given.key, err = c.keyFor(given.invitation)
		if err != nil {
			return fmt.Errorf("save the invitation's API key: %w", err)
		}
	}

	// What the user has given overrides what is saved, and nothing is carried over to another cluster.
	sameCluster := given.url == "" || given.url == old.URL
	c.saved = saved{URL: given.url}
	if sameCluster {
		c.saved = old
	}
	c.saved.Key = cmp.Or(given.key, c.saved.Key)
	c.saved.Fingerprint = cmp.Or(given.fingerprint, c.saved.Fingerprint)
	if !sameCluster || c.saved.Key != old.Key {
		return c.enroll(ctx, given.invitation)
	}

	// For a saved cluster, only a refused key or an untrusted certificate prevents the start.
	err = c.updateNodes(ctx)
	if err == nil || errors.Is(err, errKey) || errors.Is(err, errCertificate) {
		return err
	}
	c.cfg.Log.Warn("starting anyway; requests work as soon as a node responds", "err", err)
	return nil
}

// enroll sets up a new cluster or key: it checks that the URL leads to a node, accepts the invitation if there is one, and saves the
// nodes. It does not search for an entry node, because the cluster's nodes may not be known yet.
func (c *Connection) enroll(ctx context.Context, invitation string) error {
	url := c.saved.URL
	var health api.Health
	status, err := c.callAPI(ctx, apiRequest{url: url + healthPath}, &health)
	c.saved.ProbeWithKey = status == http.StatusForbidden || status == http.StatusUnauthorized

	switch {
	case errors.Is(err, errCertificate):
		return err
	case status == 0:
		return fmt.Errorf("no response from %s: is the address right, and is that node exposed with --listen :11435? (%w)", url, err)
	case status == http.StatusBadRequest && !isHTTPS(url):
		return fmt.Errorf("%s seems to use HTTPS: begin the URL with https://", url)
	case health.NodeID == "" && !c.saved.ProbeWithKey:
		return notANode(url)
	case health.HasLeft:
		return removedError(url)
	}

	if invitation != "" {
		accept := api.AcceptRequest{Invitation: invitation, Key: c.saved.Key}
		if _, err := c.callAPI(ctx, apiRequest{url: url + "/api/v1/invitations/accept", body: accept}, new(struct{})); err != nil {
			return fmt.Errorf("accept the invitation: %w: ask an admin for another link", err)
		}
	}
	return c.updateNodesFrom(ctx, url)
}

func notANode(url string) error {
	return fmt.Errorf("%s is not an OllamaMax node: use the address of one, such as http://studio:11435 (Ollama itself has port 11434)",
		url)
}

// keyFor returns the API key for which an invitation is exchanged. The key gets a file of its own first, because an invitation works
// only once. So the same link can be given again, and connecting to another cluster does not lose the key.
func (c *Connection) keyFor(invitation string) (string, error) {
	file := filepath.Join(c.cfg.DataDir, fmt.Sprintf("invitation-%x.key", cluster.HashSecret(invitation)[:6]))
	text, err := atomicfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte(cluster.NewSecret())
		err = atomicfile.Write(file, text)
	}
	return strings.TrimSpace(string(text)), err
}

// makePrivateFolder creates a folder that only this user can read, and leaves an existing one as it is.
func makePrivateFolder(path string) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	return atomicfile.Restrict(path)
}
