package doctor

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseExposure warns of an engine that is open to the network. It is only a warning, because the owner may want that, or have a
// firewall.
func diagnoseExposure(t cluster.Target, exposed []api.ExposedEngine) (warnings []Finding) {
	for _, e := range exposed {
		address, err := netip.ParseAddrPort(e.Address)
		if err != nil || e.Node != t.Node.Name || e.Engine != t.Engine.Name {
			continue
		}

		const what = "%s accepts requests without an API key at %s, so anybody who reaches that address bypasses " +
			"the cluster's access control"
		warnings = append(warnings, Finding{
			Where:         t.Name(),
			What:          fmt.Sprintf(what, t.Engine.Called(), address),
			Remedy:        howToClose(t.Engine, address.Port()),
			Warning:       true,
			whatOfSeveral: fmt.Sprintf(what, t.Engine.Called(), "the node's network address"),
		})
	}
	return warnings
}

// describeHiddenModels names the models that a node hides from the devices on its open port.
func describeHiddenModels(n *cluster.Node, exposed []api.ExposedEngine) (found []Finding) {
	for _, e := range exposed {
		if e.Node != n.Name || len(e.Hidden) == 0 {
			continue
		}
		found = append(found, Finding{
			Where:      n.Name,
			What:       "devices without an API key do not get these models of other machines here: " + strings.Join(e.Hidden, ", "),
			Remedy:     "If they should, run `" + cluster.ShareCommand + "` on the machine that has the original",
			Suggestion: true,
		})
	}
	return found
}

func howToClose(e *cluster.Engine, port uint16) string {
	remedy := "Make the engine listen only on 127.0.0.1"
	switch {
	case e.Site != nil && e.Site.Port != fmt.Sprint(port):
		remedy = "Set --take-port or api.take_port to 127.0.0.1, " +
			"or, if OllamaMax has moved Ollama's systemd service, restart that with OLLAMA_HOST=127.0.0.1:11434"
	case e.Contained:
		remedy = fmt.Sprintf("Publish the container's port only on loopback, with -p 127.0.0.1:%d:11434", port)
	case e.Can().Stores:
		remedy = fmt.Sprintf("Restart Ollama with OLLAMA_HOST=127.0.0.1:%d, or turn off network access in the Ollama app's settings", port)
	}

	if e.Site != nil && e.Site.IP != "127.0.0.1" {
		remedy += ". Then use 127.0.0.1 in the engine's URL"
	}
	return fmt.Sprintf("%s. If other machines or containers need it directly, restrict port %d in a firewall instead", remedy, port)
}
