package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/service"
)

// `install --take-port` lets Ollama's clients use the cluster without any change. A systemd drop-in moves Ollama's service to port 11433,
// and the node serves port 11434 in addition to its own. port_by_hand.go has the way without systemd.

// portChange is what install does with Ollama's port.
type portChange int

const (
	leavePort  portChange = iota // change nothing
	takePort                     // move Ollama, and have the node serve its port
	returnPort                   // give the port back to Ollama
	moveApp                      // takePort for Ollama's desktop app on Windows
)

// choosePortChange reads --take-port, or else asks the user. It changes nothing.
func (j *job) choosePortChange(ctx context.Context, ask User, s service.Service, cfg config.Config) (portChange, error) {
	_, hasMoved := j.Ollama.TakenPort()
	switch {
	case j.request.TakePort == "false":
		return returnPort, nil
	case s.IsPerUser():
		return j.chooseAppMove(ctx, ask, s, cfg)
	case hasMoved && j.request.TakePort.IsOn() && !j.Ollama.HasDropIn():
		// The drop-in was deleted after Ollama had moved.
		return takePort, nil
	case hasMoved || cfg.API.TakePort != "":
		return leavePort, nil
	}

	ollama, err := j.findPortToTake(ctx, cfg)
	if j.request.TakePort.IsOn() {
		if err != nil {
			return leavePort, fmt.Errorf("cannot take port 11434, so nothing was changed: %w", err)
		}
		j.Say("%s\n", explainPort(ollama))
		return takePort, nil
	}

	// Without the flag, it is no error if the port cannot be taken.
	if err != nil {
		return leavePort, nil
	}
	// The takeover may be set up although Ollama has not moved: an earlier run was interrupted, or a port was in use.
	if j.Ollama.HasDropIn() {
		return takePort, nil
	}
	if ask.Agrees(ctx, explainPort(ollama), "Take over port 11434?") {
		return takePort, nil
	}
	return leavePort, nil
}

// findPortToTake returns Ollama's listen address and allowed origins. It fails if a node with these settings cannot take that port.
func (h Host) findPortToTake(ctx context.Context, cfg config.Config) (service.Port, error) {
	ollama, err := h.Ollama.FindPort(ctx)
	if err == nil && !UsesOllamaAt(cfg, ollama.Listen) {
		err = errors.New("this node has another engine: add --engine ollama --engine-url http://" + hostaddr.Local(ollama.Listen))
	}
	return ollama, err
}

// UsesOllamaAt reports whether a node's main engine is the Ollama that listens on the given address of this machine.
func UsesOllamaAt(cfg config.Config, listen string) bool {
	u, err := url.Parse(cmp.Or(cfg.Engine.URL, engine.DefaultURL))
	startsOwnEngine := cfg.Engine.Command != ""
	isOllama := cfg.Engine.Can().Stores
	if err != nil || startsOwnEngine || !isOllama {
		return false
	}
	return u.Host == listen || (IsLocal(u.Hostname()) && u.Port() == netx.OllamaPort)
}

// explainPort describes the consequences of taking Ollama's port.
func explainPort(ollama service.Port) string {
	callers := "That includes other machines on your network."
	atOllamaAddress := config.Config{API: config.API{Listen: ollama.Listen}}
	if atOllamaAddress.LoopbackOnly() {
		callers = "Only programs on this machine can reach it."
	}
	return "With Ollama's port 11434, OllamaMax gives your programs the cluster's models.\n" +
		"Ollama restarts, and moves to port 11433.\n" +
		"Whoever can reach " + ollama.Listen + " can use and change the cluster's models\n" +
		"without an API key. " + callers
}

// takeOllamaPort makes the running service take the port. If that fails, Ollama gets the port back.
func (h Host) takeOllamaPort(ctx context.Context, s service.Service) error {
	err := h.Ollama.TakePort(ctx, s)
	if err == nil {
		err = h.awaitTakenPort(ctx)
	}
	if err == nil {
		return nil
	}

	if failure := h.Ollama.ReturnPort(context.WithoutCancel(ctx)); failure != nil {
		return fmt.Errorf("take port 11434: %w; give it back: %w: run `sudo ollamamax install --take-port=false`", err, failure)
	}
	return fmt.Errorf("OllamaMax is installed, but Ollama keeps port 11434: %w: `journalctl -u ollama -u ollamamax` shows why", err)
}

// awaitTakenPort waits until Ollama responds at its new address. It has moved only if the proxy serves the old one.
func (h Host) awaitTakenPort(ctx context.Context) error {
	if _, hasMoved := h.Ollama.TakenPort(); !hasMoved {
		return errors.New("it has not moved")
	}
	return h.awaitOtherThan(ctx, netx.MovedOllama, portkeeper.Nothing, portkeeper.Unknown)
}

// returnOllamaPort gives Ollama its port back, if the node has it.
func (j *job) returnOllamaPort(ctx context.Context, s service.Service) error {
	if err := j.returnAppsPort(ctx, s); err != nil {
		return err
	}
	if err := j.removeTakePort(ctx, s); err != nil {
		return err
	}

	_, hasMoved := j.Ollama.TakenPort()
	canReturn := hasMoved || j.Ollama.HasDropIn()
	if !canReturn {
		if cfg, err := config.Load(s.Config); err == nil && APIPort(cfg) == netx.OllamaPort {
			j.Say("You gave port 11434 to OllamaMax with --listen, so you have to move Ollama back there yourself.\n")
		}
		return nil
	}

	if err := j.waitUntilIdle(ctx, s); err != nil {
		return err
	}

	if err := j.Ollama.ReturnPort(ctx); err != nil {
		return fmt.Errorf("give port 11434 back to Ollama: %w", err)
	}
	j.Say("Port 11434 belongs to Ollama again.\n")
	return nil
}

// IsLocal reports whether a host is a loopback or wildcard address, and so stands for this machine.
func IsLocal(host string) bool {
	if host == "" || strings.EqualFold(host, "localhost") {
		return true
	}
	return cluster.IsLoopback(host)
}
