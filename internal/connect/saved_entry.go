package connect

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// SavedEntry is a node of the saved cluster that has shown its id. As a transport, it trusts the saved certificates.
type SavedEntry struct {
	URL, Key  string
	transport *http.Transport
}

// FindSavedEntry returns a node that responds, for a single command. It writes nothing, because connect may be running.
func FindSavedEntry(ctx context.Context, network netx.Network, dataDir string) (*SavedEntry, error) {
	c := newConnection(Config{Network: network, DataDir: dataDir, Log: slog.New(slog.DiscardHandler)})
	known, err := c.load()
	if known.URL == "" {
		return nil, cmp.Or(err, ErrNoURL)
	}
	c.saved = known

	// Without keep-alives, the caller has no connections to close.
	c.transport.DisableKeepAlives = true
	entry, err := c.findEntry(ctx, nil)
	if err != nil {
		return nil, err
	}
	return &SavedEntry{URL: entry.url, Key: known.Key, transport: c.transport}, nil
}

// RoundTrip refuses all other addresses, so that a redirect cannot take the key elsewhere.
func (e *SavedEntry) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.HasPrefix(r.URL.String(), e.URL+"/") {
		return nil, errors.New("refused a redirect to another address")
	}

	// The user has not chosen this node.
	marked := r.Clone(r.Context())
	marked.Header.Set(cluster.UnaddressedHeader, "1")
	return e.transport.RoundTrip(marked)
}
