package main

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// undecidedSharingText says which other nodes serve devices without an API key, if this machine's owner has not said whether those may use
// its models. Otherwise it returns "".
func undecidedSharingText(status api.Status) string {
	var open []string
	for _, n := range status.Nodes {
		if n.ID != status.Self && n.OpenPort == cluster.PortOpenByNode {
			open = append(open, plaintext.Line(n.Name))
		}
	}

	self := selfIn(status)
	if len(open) == 0 || self.Sharing != cluster.SharingUndecided {
		return ""
	}
	return fmt.Sprintf("Devices on the network can use port 11434 of %s without an API key. They do not get the models of %s.",
		strings.Join(open, " and "), plaintext.Line(self.Name))
}

// shareAdvice follows undecidedSharingText where nobody is asked.
const shareAdvice = "To let them, run `" + cluster.ShareCommand + "`. The value false hides this note."

// offerSharing asks the owner whether devices may use this machine's models, and saves the answer, so that it asks only once.
func offerSharing(ctx context.Context, c *api.Client, ask *questions) error {
	if !ask.canAsk() || ask.window != nil {
		return nil
	}

	// A node that has just joined or restarted may not have heard from the others yet.
	explanation := undecidedSharingText(awaitReports(ctx, c))
	if explanation == "" {
		return nil
	}
	agrees := ask.agrees(ctx, "\n"+explanation, "Let them read, prompt and copy this machine's models?")

	// Without an answer, the next installation asks again.
	if !ask.attended {
		return nil
	}
	change := api.SettingChange{Name: config.ShareSetting, Value: new(strconv.FormatBool(agrees))}
	if _, err := c.Do(ctx, http.MethodPatch, "/api/v1/config", change); err != nil {
		return fmt.Errorf("OllamaMax is running, but could not save your answer in %s: %w", config.ShareSetting, err)
	}
	return nil
}
