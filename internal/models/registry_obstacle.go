package models

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/registry"
)

// Ollama receives models by pulling them from the node's internal registry. If it cannot, this file turns the failed attempts into a
// cause and a remedy for the operator. An entrance is an address at which the registry listens. An attempt without a host is an entrance
// that could not be opened.

// outdatedOnWindows is the obstacle of an Ollama that names a folder after a model's host, where Windows allows no colon. Without it, a
// repair would delete models that this Ollama cannot pull back.
var outdatedOnWindows = cluster.Obstacle{
	Cause:  cluster.CauseOldEngine,
	Why:    "Ollama for Windows before " + cluster.OldestOllama + " cannot exchange models with OllamaMax",
	Remedy: "update Ollama",
}

// obstacleOf explains why the engine reached no entrance. It returns nil unless all attempts have clearly failed.
func obstacleOf(network registry.Surroundings, configured netip.AddrPort, tried []attempt) *cluster.Obstacle {
	if slices.ContainsFunc(tried, func(a attempt) bool { return a.failure == "" }) {
		return nil
	}

	var proxied, bridges []string
	var port uint16
	for _, a := range tried {
		if a.wentToProxy() {
			host, _, _ := strings.Cut(a.host, ":")
			proxied = append(proxied, host)
		}
		if a.entrance.Device != "" && a.host != "" {
			bridges = append(bridges, a.entrance.Device)
			port = a.entrance.Addr.Port()
		}
	}

	ownAddr := "THIS_MACHINES_ADDRESS"
	if network.Own.IsValid() {
		ownAddr = network.Own.String()
	}
	setting := fmt.Sprintf("set `models.registry_listen: %s:%d`, and restart OllamaMax", ownAddr, registry.UsualPort)
	isConfigured := configured.IsValid() && !configured.Addr().IsLoopback()

	switch {
	case len(proxied) > 0:
		return &cluster.Obstacle{
			Cause: cluster.CauseEngineProxy,
			Why:   "Ollama sends its requests for OllamaMax to the proxy in its HTTP_PROXY",
			Remedy: "start Ollama without HTTP_PROXY (it needs only HTTPS_PROXY), or with `-e NO_PROXY=" +
				strings.Join(few(proxied), ",") + "`",
		}
	case isConfigured && tried[0].host == "":
		return &cluster.Obstacle{
			Cause: cluster.CauseNoEntrance,
			Why: fmt.Sprintf(
				"OllamaMax cannot listen on models.registry_listen %s: this machine does not have that address, or the port is in use",
				configured),
			Remedy: setting,
		}
	case isConfigured:
		return &cluster.Obstacle{
			Cause: cluster.CauseFirewall,
			Why:   fmt.Sprintf("Ollama cannot reach OllamaMax at models.registry_listen %s", configured),
			Remedy: fmt.Sprintf("open TCP port %d for Ollama in this machine's firewall, or correct the address; then restart OllamaMax",
				configured.Port()),
		}
	case len(bridges) > 0:
		rule := fmt.Sprintf("`sudo ufw allow in on %s to any port %d proto tcp`", bridges[0], port)
		if len(bridges) > 1 {
			rule += " (or on Ollama's bridge among " + strings.Join(few(bridges[1:]), ", ") + ")"
		}
		return &cluster.Obstacle{
			Cause:  cluster.CauseFirewall,
			Why:    "Ollama runs in a container, and its requests do not reach OllamaMax; a firewall may be dropping them",
			Remedy: "open the port, for example with " + rule + ", and restart OllamaMax. If the container is rootless, " + setting,
		}
	case network.Local:
		return &cluster.Obstacle{
			Cause:  cluster.CauseNoEntrance,
			Why:    "Ollama runs in a separate network namespace, such as a rootless container, and cannot reach OllamaMax",
			Remedy: setting + "; or start the container with `--network host` instead of `-p 11434:11434`",
		}
	}
	return &cluster.Obstacle{
		Cause:  cluster.CauseNoEntrance,
		Why:    "Ollama runs on another machine, and by default OllamaMax does not accept its connections from there",
		Remedy: "run OllamaMax on Ollama's machine; or " + setting,
	}
}

// wentToProxy reports whether the engine could not connect to its proxy, or got a response from somebody else. An Ollama quotes the URL
// only if it got no response.
func (a attempt) wentToProxy() bool {
	if a.host == "" {
		return false
	}

	proxyIsUnreachable := strings.Contains(a.failure, "proxyconnect")
	gotResponse := !strings.Contains(a.failure, "http://"+a.host+"/")
	return proxyIsUnreachable || gotResponse
}

// few shortens a list so that it fits in a sentence.
func few(all []string) []string {
	const maxItems = 8
	return all[:min(len(all), maxItems)]
}
