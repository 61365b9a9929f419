package setup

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

// UndecidedSharingText says which other nodes serve devices without an API key, if this machine's owner has not said whether those may use
// its models. Otherwise it returns "".
func UndecidedSharingText(status api.Status) string {
	var open []string
	for _, n := range status.Nodes {
		if n.ID != status.Self && n.OpenPort == cluster.PortOpenByNode {
			open = append(open, plaintext.Line(n.Name))
		}
	}

	self := SelfIn(status)
	if len(open) == 0 || self.Sharing != cluster.SharingUndecided {
		return ""
	}
	return fmt.Sprintf("Devices on the network can use port 11434 of %s without an API key. They do not get the models of %s.",
		strings.Join(open, " and "), plaintext.Line(self.Name))
}

// ShareAdvice follows UndecidedSharingText where nobody is asked.
const ShareAdvice = "To let them, run `" + cluster.ShareCommand + "`. The value false hides this note."

// OfferSharing asks the owner whether devices may use this machine's models, and saves the answer, so that it asks only once.
func OfferSharing(ctx context.Context, c *api.Client, ask User) error {
	if !ask.CanAnswer() {
		return nil
	}

	// A node that has just joined or restarted may not have heard from the others yet.
	explanation := UndecidedSharingText(AwaitReports(ctx, c))
	if explanation == "" {
		return nil
	}
	agrees := ask.Agrees(ctx, "\n"+explanation, "Let them read, prompt and copy this machine's models?")

	// Without an answer, the next installation asks again.
	if !agrees && !ask.CanAnswer() {
		return nil
	}
	change := api.SettingChange{Name: config.ShareSetting, Value: new(strconv.FormatBool(agrees))}
	if _, err := c.Do(ctx, http.MethodPatch, "/api/v1/config", change); err != nil {
		return fmt.Errorf("OllamaMax is running, but could not save your answer in %s: %w", config.ShareSetting, err)
	}
	return nil
}
