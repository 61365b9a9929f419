package node

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
)

func TestTheWebhooksAddressIsASecret(t *testing.T) {
	const address = "http://127.0.0.1:9/secret"
	cfg := config.Config{Fault: config.Fault{Webhook: address}}
	if shown := cfg.Masked().Fault.Webhook; shown != "(secret)" {
		t.Errorf("the settings show %s", shown)
	}
	n := &Node{}
	n.now.Store(&cfg)
	synctest.Test(t, func(t *testing.T) {
		err := n.callWebhook(t.Context(), &http.Client{Transport: broken{}}, faultCall{})
		if err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("the log shows %v", err)
		}
	})
}

func TestTheWebhookSaysThatARepairNeedsAnApproval(t *testing.T) {
	frozen := cluster.Incident{Class: cluster.EngineFrozen, What: "It hangs"}
	for healing, want := range map[string]bool{config.HealingAct: false, config.HealingPropose: true} {
		if text := newFaultCall(frozen, healing).Text; strings.Contains(text, "approve") != want {
			t.Errorf("%s: %s", healing, text)
		}
	}
	if text := newFaultCall(cluster.Incident{Class: cluster.NodeDead}, config.HealingPropose).Text; strings.Contains(text, "approve") {
		t.Errorf("a fault without a remedy: %s", text)
	}
}

func TestTheWebhookGetsShortText(t *testing.T) {
	heard := make(chan faultCall, 1)
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var c faultCall
		if err := json.NewDecoder(r.Body).Decode(&c); err != nil {
			t.Error(err)
		}
		heard <- c
	}))
	defer hook.Close()
	n := &Node{}
	n.now.Store(&config.Config{Fault: config.Fault{Webhook: hook.URL}})
	fault := cluster.Incident{What: "It says \x1b[2J\n\u202e" + strings.Repeat("x", 1<<20)}
	if err := n.callWebhook(t.Context(), hook.Client(), newFaultCall(fault, config.HealingAct)); err != nil {
		t.Fatal(err)
	}
	c := <-heard
	for _, text := range []string{c.Text, c.Content, c.Fault.What} {
		if !strings.HasPrefix(text, `It says \x1b[2J \u202ex`) || len(text) > 2000 {
			t.Errorf("%d bytes: %.100q", len(text), text)
		}
	}
}

// broken is a network without connections.
type broken struct{}

func (broken) RoundTrip(*http.Request) (*http.Response, error) { return nil, http.ErrServerClosed }
