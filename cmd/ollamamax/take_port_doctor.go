package main

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// fetchTakePort returns a node's api.take_port. Only admins may read the settings, so others get "".
func fetchTakePort(ctx context.Context, c *api.Client) string {
	var settings api.Settings
	_ = c.Get(ctx, "/api/v1/config", &settings)
	return gjson.GetBytes(settings.Config, setup.TakePortSetting).Str
}

// withOllamasClients adds to the other findings whether Ollama's clients on this machine reach the cluster.
func withOllamasClients(ctx context.Context, c *api.Client, status api.Status, apiURL string, others []doctor.Finding) []doctor.Finding {
	address := fetchTakePort(ctx, c)
	host := readOllamaHost()
	self := selfIn(status)
	if address == "" || self.Engine == nil {
		return append(host.diagnose(status, apiURL, entranceOf(ctx, c, apiURL)), others...)
	}

	// The usual advice for a stopped Ollama does not know that it has moved.
	if self.Engine.Cause == cluster.CauseRefused {
		stopped := doctor.Finding{Where: self.Name, What: doctor.DescribeTarget(self.Main()).What}
		stopped.Remedy = "Start Ollama. If it is not on port 11433: " + thisHost().FindOllamaSetup(ctx).Move
		isUsual := func(f doctor.Finding) bool { return f.Where == stopped.Where && f.What == stopped.What }
		return append(slices.DeleteFunc(others, isUsual), stopped)
	}

	findings := diagnoseTakenPort(ctx, self, address)
	if host.URL == nil || host.pointsTo(address) {
		return append(findings, others...)
	}
	if host.Host == "localhost:11433" {
		return slices.Concat(findings, diagnoseAppClients(ctx, self), others)
	}
	return slices.Concat(findings, host.diagnose(status, apiURL, entranceOf(ctx, c, apiURL)), others)
}

// examineLostPort returns a finding if Ollama has taken its port back from the node that has sent this status.
func examineLostPort(ctx context.Context, c *api.Client, statusJSON []byte) []doctor.Finding {
	var status api.Status
	if json.Unmarshal(statusJSON, &status) != nil || !hasOllamaOnItsPort(selfIn(status)) {
		return nil
	}
	if address := fetchTakePort(ctx, c); address != "" {
		return diagnoseTakenPort(ctx, selfIn(status), address)
	}
	return nil
}

func hasOllamaOnItsPort(n *cluster.Node) bool {
	return n.Engine != nil && n.Engine.Site.Address() == netx.UsualOllama
}

// diagnoseTakenPort says who serves the address in api.take_port.
func diagnoseTakenPort(ctx context.Context, self *cluster.Node, address string) []doctor.Finding {
	finding := doctor.Finding{Where: self.Name}
	switch {
	case hasOllamaOnItsPort(self):
		finding.What = "Ollama is back on port 11434, so its clients bypass the cluster"
		if !(config.Config{API: config.API{Listen: address}}).LoopbackOnly() {
			finding.What += ", and other machines cannot connect unless Ollama itself is exposed"
		}
		finding.Remedy = thisHost().FindOllamaSetup(ctx).Move
	case portkeeper.Identify(ctx, netx.System{}, hostaddr.Local(address)) == portkeeper.Node:
		finding.What = "Ollama's clients at " + address + " use the cluster"
	default:
		finding.What = "OllamaMax does not serve Ollama's clients at " + address
		finding.Remedy = "Stop the program that uses this port, or correct the address in api.take_port; `ollamamax logs` shows the error"
	}
	return []doctor.Finding{finding}
}

// diagnoseAppClients connects as the app's chat window does, and says whom that reaches.
func diagnoseAppClients(ctx context.Context, self *cluster.Node) []doctor.Finding {
	const clients = "with OLLAMA_HOST=localhost:11433, the Ollama app's window and `ollama` "

	switch portkeeper.Identify(ctx, netx.System{}, "localhost:11433") {
	case portkeeper.Node:
		return []doctor.Finding{{Where: self.Name, What: clients + "use the cluster"}}
	case portkeeper.Ollama:
		return []doctor.Finding{{
			Where:   self.Name,
			What:    clients + "bypass the cluster, because localhost does not lead to " + portkeeper.AppClients,
			Remedy:  "Enable IPv6 on loopback, and list ::1 as localhost in the hosts file",
			Warning: true,
		}}
	}
	return nil
}

// closedPortNote returns what doctor adds to its advice for a stopped service that has api.take_port, and otherwise "".
func closedPortNote(ctx context.Context) string {
	if !setup.HasTakePort(thisService()) || portkeeper.Identify(ctx, netx.System{}, netx.UsualOllama) != portkeeper.Nothing {
		return ""
	}
	return ". Meanwhile nothing serves port 11434, and clients reach Ollama only at " + netx.MovedOllama
}
