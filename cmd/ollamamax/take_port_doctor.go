package main

import (
	"context"
	"os"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

// diagnoseOllamasClients says whether Ollama's clients on this machine reach the cluster.
func diagnoseOllamasClients(ctx context.Context, c *api.Client, status api.Status, apiURL string) []doctor.Finding {
	// Only admins may read the settings, so others get no findings about api.take_port.
	var settings api.Settings
	_ = c.Get(ctx, "/api/v1/config", &settings)
	address := gjson.GetBytes(settings.Config, takePortSetting).Str

	host := readOllamaHost()
	self := selfIn(status)
	if address == "" || self.Engine == nil {
		return host.diagnose(status, apiURL)
	}

	findings := diagnoseTakenPort(ctx, self, address)
	if host.URL == nil || host.pointsTo(address) {
		return findings
	}
	if host.Host == "localhost:11433" {
		return append(findings, diagnoseAppClients(ctx, self)...)
	}
	return append(findings, host.diagnose(status, apiURL)...)
}

// diagnoseTakenPort says who serves the address in api.take_port.
func diagnoseTakenPort(ctx context.Context, self *cluster.Node, address string) []doctor.Finding {
	finding := doctor.Finding{Where: self.Name}
	switch {
	case self.Engine.Site.Address() == portkeeper.Usual:
		finding.What = "Ollama is back on port 11434, so its clients bypass the cluster"
		finding.Remedy = findOllamaSetup(ctx).move
	case self.Engine.Cause == cluster.CauseRefused:
		finding.What = "OllamaMax has taken over port 11434, so Ollama must start on port 11433"
		finding.Remedy = findOllamaSetup(ctx).move
		finding.Warning = true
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
	// The file is not parsed, because a mistake in it may be why the service has stopped.
	text, _ := os.ReadFile(thisService().Config)
	if !setsTakePort(text) || portkeeper.Identify(ctx, netx.System{}, portkeeper.Usual) != portkeeper.Nothing {
		return ""
	}
	return ". Meanwhile nothing serves port 11434, and clients reach Ollama only at " + portkeeper.Moved
}
