package main

import (
	"fmt"
	"net"
	"net/netip"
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
	"github.com/ollamamax/ollamamax/internal/service"
)

const usualPort = "11435"

// ollamaHost is the value of OLLAMA_HOST without its path, which may contain an API key. Its notes are "" if the variable is not set, or is
// unlikely to confuse the user.
//
// The variable says both where an Ollama listens and where the ollama command connects. It is therefore too ambiguous to choose the engine
// or the entry node. Commands only mention it, and send nothing to that address.
type ollamaHost struct{ *url.URL }

func readOllamaHost() ollamaHost {
	if envconfig.Var("OLLAMA_HOST") == "" {
		return ollamaHost{}
	}
	u := envconfig.ConnectableHost()
	return ollamaHost{&url.URL{Scheme: u.Scheme, Host: u.Host[strings.LastIndex(u.Host, "@")+1:]}}
}

// is reports whether the variable names this host and port. All names of loopback are the same.
func (h ollamaHost) is(address string) bool {
	host, port, _ := net.SplitHostPort(address) // after an error the port is "", which matches nothing
	return port == h.Port() && (strings.EqualFold(host, h.Hostname()) || (isLocal(host) && isLocal(h.Hostname())))
}

func isLocal(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || strings.EqualFold(host, "localhost") || (err == nil && (ip.IsLoopback() || ip.IsUnspecified()))
}

func (h ollamaHost) flag(name string) string {
	return name + " " + cluster.Quote(runtime.GOOS, h.String())
}

// engineNote returns a note for a starting node whose settings name no engine, if the variable points to another Ollama. Such a node uses
// Ollama's default address.
func (h ollamaHost) engineNote(cfg config.Config) string {
	e := cfg.Engine
	named := e.URL != "" || e.Command != "" || !e.Can().Stores
	if h.URL == nil || named {
		return ""
	}
	isCluster := h.Port() == usualPort || h.Port() == port(cfg)
	if isCluster || h.is(strings.TrimPrefix(engine.DefaultURL, "http://")) {
		return ""
	}
	return fmt.Sprintf("OLLAMA_HOST points to %s, but OllamaMax uses the Ollama at %s. To use the other one, add %s",
		h.Host, engine.DefaultURL, h.flag("--engine-url"))
}

// portConflictNote returns a note if the variable names the node's own API address, because an Ollama may then have taken that port.
func (h ollamaHost) portConflictNote(cfg config.Config) string {
	if h.URL == nil || !h.is(cfg.API.Listen) {
		return ""
	}
	return fmt.Sprintf("OLLAMA_HOST points to %s, the address of OllamaMax. An Ollama that is started with this variable listens on that port: "+
		"start Ollama without it, and set it only for clients", h.Host)
}

// withOllamaHost adds a line to a startup error, if the variable may be why a port is in use.
func withOllamaHost(err error, cfg config.Config) error {
	if note := readOllamaHost().portConflictNote(cfg); err != nil && note != "" && cfg.PortsFree() != nil {
		return fmt.Errorf("%w\n%s", err, note)
	}
	return err
}

// noNodeNote returns a note for a command that found no node on this machine, if the user may have expected it to use the variable.
func (h ollamaHost) noNodeNote() string {
	if h.URL == nil || (isLocal(h.Hostname()) && h.Port() == usualPort) || h.Port() == "11434" {
		return ""
	}
	return fmt.Sprintf("OLLAMA_HOST points to %s, but this command does not use that variable. To connect to a node at that address, add %s",
		h.Host, h.flag("--api"))
}

// diagnose returns doctor's finding on where the variable points, on the machine of a running node. It is never reported as a problem,
// because the user may have set it on purpose.
func (h ollamaHost) diagnose(s api.Status, at string) []doctor.Finding {
	i := slices.IndexFunc(s.Nodes, func(n *cluster.Node) bool { return n.ID == s.Self })
	own, err := api.Base(at)
	if h.URL == nil || i < 0 || err != nil {
		return nil
	}
	self, what := s.Nodes[i], ""
	var engine string // the address of the node's main engine
	if self.Engine != nil && !self.Engine.Ours {
		engine = self.Engine.Site.Address()
	}
	bypasses := ", so `ollama` in this terminal does not use the cluster. To use the cluster, set it to " + own.Host
	taken, hasPort := service.TakenPort()
	switch {
	case hasPort && h.is(taken.Listen):
		what = "the cluster"
	case h.is(own.Host) && engine != "" && self.Engine.Cause == cluster.CauseRefused:
		what = "the cluster. Start Ollama without this variable, or it will try to listen on the same port"
	case h.is(own.Host) || slices.ContainsFunc(s.Nodes, h.isNode):
		what = "the cluster"
	case h.is(engine):
		what = "this node's engine" + bypasses
	case engine != "" && self.Engine.Cause == cluster.CauseRefused:
		what = "but OllamaMax looks for its engine at " + engine + ". To use the other one, run install or serve again with " +
			h.flag("--engine-url")
	case engine != "":
		what = "which is neither the cluster nor the engine that it uses here, at " + engine + ". If an Ollama runs there, " +
			"`ollamamax engine add " + cluster.Quote(runtime.GOOS, h.String()) + "` adds it"
	default:
		what = "which is not a node of the cluster" + bypasses
	}
	return []doctor.Finding{{Where: self.Name, What: "OLLAMA_HOST points to " + h.Host + ", " + what}}
}

// isNode reports whether the variable names the API of a node that the network can reach.
func (h ollamaHost) isNode(n *cluster.Node) bool {
	addr, open := n.OnNetwork()
	names := []string{addr.Addr().String(), n.Name, n.Name + ".local", "ollamamax.local"}
	return open && slices.ContainsFunc(names, func(name string) bool { return h.is(net.JoinHostPort(name, fmt.Sprint(addr.Port()))) })
}
