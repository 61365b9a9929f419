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
	// URL returns the address to call, or "" if there is none.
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
	wake chan struct{} // wakes Run when there may be something to send or to save

	mu      sync.Mutex
	alerts  []*alert // the oldest first
	unsaved bool
}

// New returns a Caller. It sends alerts only while Run is running.
func New(deps Deps) *Caller { return &Caller{deps: deps, wake: make(chan struct{}, 1)} }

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
		case <-w.wake:
		}

		w.save()
		for {
			a, call := w.nextCall()
			if a == nil || ctx.Err() != nil {
				break
			}
			mayHaveArrived, err := w.post(ctx, client, call)
			w.finishCall(a, mayHaveArrived, err)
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
	case needsApproval:
		// The leader proposes a repair only later, so the text cannot name one yet.
		text += " `ollamamax faults` may ask you to approve a repair."
	}
	return Call{Text: text, Content: text, Over: !i.NeedsAttention(), Fault: i}
}

// post calls the webhook once. A call that has failed may still have arrived, which mayHaveArrived reports.
func (w *Caller) post(ctx context.Context, client *http.Client, c Call) (mayHaveArrived bool, err error) {
	data, err := json.Marshal(c)
	if err != nil {
		return false, err
	}

	// Users will read the texts, which may come from other machines, so they are sanitized.
	data = plaintext.JSON(data)

	var wrote atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { wrote.Store(true) }})
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, w.deps.URL(), bytes.NewReader(data))
	if err != nil {
		return false, errors.New("it is no valid URL")
	}
	r.Header.Set("Content-Type", "application/json")

	// Each call gets a new connection, because a reused one would accept the write even without a network.
	r.Close = true
	resp, err := client.Do(r)
	if err != nil {
		// A url.Error contains the address, which is a secret.
		if urlErr, ok := err.(*url.Error); ok {
			err = urlErr.Err
		}
		return wrote.Load(), err
	}
	resp.Body.Close()

	if resp.StatusCode >= 300 {
		return false, fmt.Errorf("status %d", resp.StatusCode)
	}
	return true, nil
}
