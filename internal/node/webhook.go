package node

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/fault/heal"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

const (
	webhookTimeout = 10 * time.Second
	webhookTries   = 3
	maxCalls       = 100 // that wait for the webhook
)

// faultCall is what the webhook gets. Text and Content have the same words: chat programs show one or the other.
type faultCall struct {
	Text    string           `json:"text"`
	Content string           `json:"content"`
	Over    bool             `json:"over"`
	Fault   cluster.Incident `json:"fault"`
}

// keepCalling calls the webhook, until ctx ends.
func (n *Node) keepCalling(ctx context.Context) {
	client := &http.Client{Transport: upstreamTransport(), Timeout: webhookTimeout}
	defer client.CloseIdleConnections()
	for {
		select {
		case <-ctx.Done():
			return
		case c := <-n.calls:
			if err := n.callWebhook(ctx, client, c); err != nil {
				n.log.Warn("cannot tell fault.webhook of a fault", "fault", c.Fault.ID, "err", err)
			}
		}
	}
}

// tellWebhook has the webhook called for a fault that needs attention, or is over. Each node notices the faults, and one calls.
func (n *Node) tellWebhook(i cluster.Incident) {
	if !n.callsWebhook() {
		return
	}
	select {
	case n.calls <- newFaultCall(i, n.now.Load().Fault.Healing):
	default: // it does not answer, and the log has all faults
	}
}

func newFaultCall(i cluster.Incident, healing string) faultCall {
	text := fmt.Sprintf("%s. %s. What you can do: %s.", i.What, i.Cluster, i.Person)
	switch {
	case i.Ended != nil:
		text = "Over: " + i.What + "."
	case healing == config.HealingPropose && heal.Treats(i.Class): // it proposes the repair later
		text += " `ollamamax faults` may ask you to approve a repair."
	}
	return faultCall{Text: text, Content: text, Over: i.Ended != nil, Fault: i}
}

// callsWebhook tells whether this node calls the webhook: the leader does, else the first machine that is left.
func (n *Node) callsWebhook() bool {
	v := n.View()
	switch {
	case n.now.Load().Fault.Webhook == "":
		return false
	case v.Leader != "":
		return v.Leader == n.id
	}
	first := slices.IndexFunc(v.Nodes, func(node *cluster.Node) bool { return node.Condition != cluster.Dead })
	return first >= 0 && v.Nodes[first].ID == n.id
}

func (n *Node) callWebhook(ctx context.Context, client *http.Client, c faultCall) (err error) {
	data, err := json.Marshal(c)
	if err != nil {
		return err
	}
	data = plaintext.JSON(data) // the texts may come from other machines, and people will read them
	for try := range webhookTries {
		if try > 0 {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(time.Second << try):
			}
		}
		var r *http.Request
		if r, err = http.NewRequestWithContext(ctx, http.MethodPost, n.now.Load().Fault.Webhook, bytes.NewReader(data)); err != nil {
			return err
		}
		r.Header.Set("Content-Type", "application/json")
		var resp *http.Response
		if resp, err = client.Do(r); err != nil {
			if at, ok := err.(*url.Error); ok { // it has the address, which is a secret
				err = at.Err
			}
			continue
		}
		_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10)) // only to keep the connection
		resp.Body.Close()
		if resp.StatusCode < 300 {
			return nil
		}
		err = fmt.Errorf("status %d", resp.StatusCode)
	}
	return err
}
