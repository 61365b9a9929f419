// Package webhook sends faults to the operator's webhook. Every node notices the faults, and the leader sends them. The node that has
// sent a fault also sends its end, even after a restart.
//
// The URL is a secret, and is never logged.
package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const timeout = 10 * time.Second

// Deps is what a Caller needs.
type Deps struct {
	Log       *slog.Logger
	View      func() *cluster.View
	Transport http.RoundTripper
	// URL returns the address to call; "" if there is none.
	URL func() string
	// File keeps the alerts over a restart.
	File string
	// Lasts reports whether a fault is not over yet, given all incidents.
	Lasts func(fault cluster.Incident, all []cluster.Incident) bool
	// NeedsApproval reports whether a user must approve the repair of such a fault.
	NeedsApproval func(cluster.FaultClass) bool
}

// Caller calls the webhook. It is safe for concurrent use.
type Caller struct {
	deps Deps
	news chan struct{}

	mu      sync.Mutex
	alerts  []*alert // the oldest first
	unsaved bool
}

// New returns a Caller, which calls while it runs.
func New(deps Deps) *Caller { return &Caller{deps: deps, news: make(chan struct{}, 1)} }

// Call is what the webhook gets. Text and Content have the same words: chat programs show one or the other.
type Call struct {
	Text    string           `json:"text"`
	Content string           `json:"content"`
	Over    bool             `json:"over"` // no further call about the fault will follow
	Fault   cluster.Incident `json:"fault"`
}

// Run calls the webhook, until ctx ends.
func (w *Caller) Run(ctx context.Context) {
	client := &http.Client{Transport: w.deps.Transport, Timeout: timeout}
	defer client.CloseIdleConnections()
	w.load()
	defer w.save()
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.news:
		}
		w.save()
		for a, call := w.next(); a != nil && ctx.Err() == nil; a, call = w.next() {
			hasLeft, err := w.post(ctx, client, call)
			w.called(a, hasLeft, err)
			w.save()
		}
	}
}

// Test calls the webhook once, with a notice that is about no fault.
func (w *Caller) Test(ctx context.Context) error {
	if w.deps.URL() == "" {
		return errors.New("none is set")
	}

	const text = "This is a test message from OllamaMax"
	notice := cluster.Incident{ID: "test", Severity: cluster.Notice, What: text}
	client := &http.Client{Transport: w.deps.Transport, Timeout: timeout}
	_, err := w.post(ctx, client, Call{Text: text + ".", Content: text + ".", Over: true, Fault: notice})
	return err
}

func newCall(i cluster.Incident, needsApproval bool) Call {
	text := fmt.Sprintf("%s. %s. What you can do: %s.", i.What, i.Cluster, i.Advice)
	switch {
	case i.Ended != nil:
		text = "Resolved: " + i.What + "."
	case needsApproval: // it proposes the repair later
		text += " `ollamamax faults` may ask you to approve a repair."
	}
	return Call{Text: text, Content: text, Over: i.Ended != nil || i.Severity == cluster.Notice, Fault: i}
}

// post calls the webhook once. hasLeft says that the call may have arrived, even if it has failed.
func (w *Caller) post(ctx context.Context, client *http.Client, c Call) (hasLeft bool, err error) {
	data, err := json.Marshal(c)
	if err != nil {
		return false, err
	}
	data = plaintext.JSON(data) // the texts may come from other machines, and users will read them
	var wrote atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { wrote.Store(true) }})
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, w.deps.URL(), bytes.NewReader(data))
	if err != nil {
		return false, errors.New("it is no valid URL")
	}
	r.Header.Set("Content-Type", "application/json")
	r.Close = true // a reused connection would accept the write even without a network
	resp, err := client.Do(r)
	if err != nil {
		if at, ok := err.(*url.Error); ok { // it has the address, which is a secret
			err = at.Err
		}
		return wrote.Load(), err
	}
	resp.Body.Close()
	if resp.StatusCode >= 300 {
		return false, fmt.Errorf("status %d", resp.StatusCode)
	}
	return true, nil
}
