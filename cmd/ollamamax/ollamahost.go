package main

import (
	"fmt"
	"net"
	"net/url"
	"runtime"
	"slices"
	"strings"

	"github.com/ollama/ollama/envconfig"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
	"github.com/ollamamax/ollamamax/internal/setup"
)

const defaultAPIPort = "11435"

// ollamaHost is the value of OLLAMA_HOST without its path, which may contain an API key. The URL is nil if the variable is not set.
// The methods that return a note return "" in that case, and also if the value is unlikely to confuse the user.
//
// The variable says both where an Ollama listens and where the ollama command connects. It is therefore too ambiguous to choose the engine
// or the entry node. Commands only mention it, and send nothing to that address.
type ollamaHost struct{ *url.URL }

func readOllamaHost() ollamaHost {
	if envconfig.Var("OLLAMA_HOST") == "" {
		return ollamaHost{}
	}
	u := envconfig.ConnectableHost()
	hostWithoutUser := u.Host[strings.LastIndex(u.Host, "@")+1:]
	return ollamaHost{&url.URL{Scheme: u.Scheme, Host: hostWithoutUser}}
}

// pointsTo reports whether the variable names this host and port. All names of loopback are the same.
func (h ollamaHost) pointsTo(address string) bool {
	// After an error the port is "", which matches nothing.
	host, port, _ := net.SplitHostPort(address)
	sameHost := strings.EqualFold(host, h.Hostname()) || (setup.IsLocal(host) && setup.IsLocal(h.Hostname()))
	return sameHost && port == h.Port()
}

// flag returns a flag with the variable's URL as its value, quoted for the shell.
func (h ollamaHost) flag(name string) string {
	return name + " " + cluster.Quote(runtime.GOOS, h.String())
}

// engineNote returns a note for a starting node whose settings name no engine, if the variable points to another Ollama. Such a node uses
// Ollama's default address.
func (h ollamaHost) engineNote(cfg config.Config) string {
	isOllama := cfg.Engine.Can().Stores
	usesDefaultEngine := isOllama && cfg.Engine.URL == "" && cfg.Engine.Command == ""
	if h.URL == nil || !usesDefaultEngine || cfg.API.TakePort != "" {
		return ""
	}

	isCluster := h.Port() == defaultAPIPort || h.Port() == setup.APIPort(cfg)
	if isCluster || h.pointsTo(strings.TrimPrefix(engine.DefaultURL, "http://")) {
		return ""
	}
	return fmt.Sprintf("OLLAMA_HOST points to %s, but OllamaMax uses the Ollama at %s. To use the other one, add %s",
		h.Host, engine.DefaultURL, h.flag("--engine-url"))
}

// portConflictNote returns a note if the variable names the node's own API address, because an Ollama may then have taken that port.
func (h ollamaHost) portConflictNote(cfg config.Config) string {
	if h.URL == nil || !h.pointsTo(cfg.API.Listen) {
		return ""
	}
	return fmt.Sprintf("OLLAMA_HOST points to %s, the address of OllamaMax. "+
		"An Ollama that is started with this variable listens on that port: "+
		"start Ollama without it, and set it only for clients", h.Host)
}

// withOllamaHostNote adds a line to a startup error, if the variable may be why a port is in use.
func withOllamaHostNote(err error, cfg config.Config) error {
	note := readOllamaHost().portConflictNote(cfg)
	if err == nil || note == "" {
		return err
	}
	portInUse := cfg.CheckPortsFree() != nil
	if !portInUse {
		return err
	}
	return fmt.Errorf("%w\n%s", err, note)
}

// noNodeNote returns a note for a command that found no node on this machine, if the user may have expected it to use the variable.
func (h ollamaHost) noNodeNote() string {
	if h.URL == nil {
		return ""
	}
	isLocalNode := setup.IsLocal(h.Hostname()) && h.Port() == defaultAPIPort
	isOllama := h.Port() == netx.OllamaPort || h.pointsTo(netx.MovedOllama)
	if isLocalNode || isOllama {
		return ""
	}

	return fmt.Sprintf("OLLAMA_HOST points to %s, but this command does not use that variable. "+
		"To connect to a node at that address, add %s", h.Host, h.flag("--api"))
}

// diagnose returns doctor's finding on where the variable points, on the machine of a running node. It is never reported as a problem,
// because the user may have set it on purpose.
func (h ollamaHost) diagnose(s api.Status, apiURL string, entrance ollamaEntrance) []doctor.Finding {
	i := slices.IndexFunc(s.Nodes, func(n *cluster.Node) bool { return n.ID == s.Self })
	nodeURL, err := api.Base(apiURL)
	if h.URL == nil || i < 0 || err != nil {
		return nil
	}
	self := s.Nodes[i]

	// The main engine's address matters only if the user runs that engine, and not OllamaMax.
	var engineAddr string
	if self.Engine != nil && !self.Engine.Ours {
		engineAddr = self.Engine.Site.Address()
	}
	engineIsDown := engineAddr != "" && self.Engine.Cause == cluster.CauseRefused
	taken, servesOllamaPort := service.TakenPort()

	// Each text completes the sentence "OLLAMA_HOST points to HOST, ...".
	var what string
	bypasses := ", so `ollama` in this terminal does not use the cluster. To use the cluster, set it to " + entrance.host()
	switch {
	case servesOllamaPort && h.pointsTo(taken.Listen):
		what = "the cluster"
	case h.pointsTo(nodeURL.Host) && engineIsDown:
		what = "the cluster. Start Ollama without this variable, or it will try to listen on the same port"
	case h.pointsTo(nodeURL.Host) || slices.ContainsFunc(s.Nodes, h.isNode):
		what = "the cluster"
	case h.pointsTo(engineAddr):
		what = "this node's engine" + bypasses
	case engineIsDown:
		what = "but OllamaMax looks for its engine at " + engineAddr + ". To use the other one, run install or serve again with " +
			h.flag("--engine-url")
	case engineAddr != "":
		what = "which is neither the cluster nor the engine that it uses here, at " + engineAddr + ". If an Ollama runs there, " +
			"`ollamamax engine add " + cluster.Quote(runtime.GOOS, h.String()) + "` adds it"
	default:
		what = "which is not a node of the cluster" + bypasses
	}
	return []doctor.Finding{{Where: self.Name, What: "OLLAMA_HOST points to " + h.Host + ", " + what}}
}

// isNode reports whether the variable names the API of a node that the network can reach.
func (h ollamaHost) isNode(n *cluster.Node) bool {
	addr, exposed := n.OnNetwork()
	if !exposed {
		return false
	}

	port := fmt.Sprint(addr.Port())
	names := []string{addr.Addr().String(), n.Name, n.Name + ".local", "ollamamax.local"}
	return slices.ContainsFunc(names, func(name string) bool { return h.pointsTo(net.JoinHostPort(name, port)) })
}
