package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/service"
)

// If Ollama is not a systemd service, the user moves it to port 11433, and --take-port stands for the setting api.take_port.
// port_app.go moves the desktop app for a user on Windows.

const TakePortSetting = "api.take_port"

// planTakePort adds api.take_port to the desired settings if --take-port is about an Ollama that the user has to move. It changes nothing.
func (j *job) planTakePort(ctx context.Context, s service.Service, desired map[string]string) error {
	if !j.request.TakePort.IsOn() {
		return nil
	}
	// Mistakes in the file are reported when the desired settings are added to it.
	current, _ := config.Load(s.Config)

	if j.systemdMovesOllama(ctx) {
		if j.request.TakePort != "true" {
			return errors.New("port 11434 follows the OLLAMA_HOST of Ollama's service, so nothing was changed: " +
				"set the address there with `sudo systemctl edit ollama`, and use --take-port without one")
		}
		if current.API.TakePort != "" {
			desired[TakePortSetting] = ""
		}
		return nil
	}

	// The setting is written only once the user has quit the app.
	if j.movesApp(ctx, s, current) {
		return j.checkAppCanMove(ctx)
	}

	address := j.request.TakePort.Address(current.API.TakePort)
	desired[TakePortSetting] = address

	// The node may have the port without the setting, which an interrupted command may have removed.
	return j.CheckOllamaHasMoved(ctx, address, j.Services.Installed(s))
}

// systemdMovesOllama reports whether Ollama runs as a systemd service that the user has not moved.
func (h Host) systemdMovesOllama(ctx context.Context) bool {
	if _, hasMoved := h.Ollama.TakenPort(); hasMoved {
		return true
	}
	ollama, err := h.Ollama.FindPort(ctx)
	return !errors.Is(err, service.ErrNoOllamaService) && !strings.HasSuffix(ollama.Listen, ":11433")
}

// ReturnPort gives Ollama its port back. It is for a package's script, which then stops the service.
func ReturnPort(ctx context.Context, host Host, user User) error {
	j := &job{Host: host, User: user}
	s := host.Services.Node()
	defer user.Say("%s", host.moveBackStep(ctx, s))
	return j.returnOllamaPort(ctx, s)
}

// CheckOllamaHasMoved returns an error unless a node can listen on the address in place of this machine's Ollama.
// replacesNode says that the node which may be listening there is about to stop.
func (h Host) CheckOllamaHasMoved(ctx context.Context, address string, replacesNode bool) error {
	step := func() string { return h.FindOllamaSetup(ctx).Move }
	if err := findPortObstacle(ctx, h.Network, address, replacesNode, step); err != nil {
		return fmt.Errorf("cannot take port 11434, so nothing was changed: %w", err)
	}
	return nil
}

// findPortObstacle does the checks of CheckOllamaHasMoved. step says how to move Ollama.
func findPortObstacle(ctx context.Context, n netx.Network, address string, replacesNode bool, step func() string) error {
	if host, _, _ := net.SplitHostPort(address); !IsLocal(host) && !netx.CanListen(n, host) {
		return errors.New(host + " is not an address of this machine: use --take-port=0.0.0.0 for all of its addresses")
	}

	atMoved := portkeeper.Identify(ctx, n, netx.MovedOllama)
	if atMoved == portkeeper.Nothing {
		return errors.New("no Ollama is running on port 11433. Move it there, and repeat this command.\n" + step())
	}
	if atMoved != portkeeper.Ollama {
		return errors.New("the program at " + netx.MovedOllama + " does not respond as an Ollama: " +
			"stop it, or repeat this command if Ollama is still starting")
	}

	// Such an Ollama could not start again while the node serves the app's clients.
	if portkeeper.Identify(ctx, n, portkeeper.AppClients) == portkeeper.Ollama {
		return errors.New("your Ollama listens on all addresses, but must listen only on " + netx.MovedOllama + ".\n" + step())
	}

	atUsual := portkeeper.Identify(ctx, n, netx.UsualOllama)
	if atUsual == portkeeper.Ollama {
		return errors.New("a second Ollama is still running on port 11434: stop it")
	}
	if replacesNode && atUsual != portkeeper.Unknown {
		return nil
	}
	listener, err := portkeeper.Listen(ctx, n, address)
	if err != nil {
		return err
	}
	return listener.Close()
}

// awaitServedPort waits until a node with api.take_port serves that address. It opens the port some time after its API, and a stand-in that
// responds meanwhile is about to close it. While Ollama is not running on its new port, the node leaves the old one free.
func (h Host) awaitServedPort(ctx context.Context, cfg config.Config) error {
	if cfg.API.TakePort == "" || portkeeper.Identify(ctx, h.Network, netx.MovedOllama) == portkeeper.Nothing {
		return nil
	}
	if err := h.awaitOtherThan(ctx, hostaddr.Local(cfg.API.TakePort), portkeeper.Nothing, portkeeper.StandIn); err != nil {
		return fmt.Errorf("OllamaMax is installed, but has not opened port 11434: %w: `ollamamax logs` shows why", err)
	}
	return nil
}

// takePortLines match api.take_port and the URL of the moved Ollama, as setSetting writes them.
var takePortLines = regexp.MustCompile(`(?m)^  (take_port:|url: "?http://(127\.0\.0\.1|localhost):11433\b).*\n?`)

// removeTakePort removes api.take_port from the service's settings, once the node is idle. The caller must restart or stop the service.
func (j *job) removeTakePort(ctx context.Context, s service.Service) error {
	if !HasTakePort(s) {
		return nil
	}
	if err := j.waitUntilIdle(ctx, s); err != nil {
		return err
	}

	err := j.deleteTakePortLines(s)
	if err == nil && HasTakePort(s) {
		j.Say("This command cannot change api.take_port in %s. Remove it there, and run `%s` if the service stays installed.\n",
			s.Config, s.Restart)
	}
	return err
}

// deleteTakePortLines changes the service's settings only if that removes api.take_port.
func (h Host) deleteTakePortLines(s service.Service) error {
	// Without a file, there is nothing to remove.
	text, _ := sharedfile.ReadFile(s.Config)
	text = input.Text(text)
	changed := takePortLines.ReplaceAll(text, nil)
	if !setsTakePort(text) || setsTakePort(changed) {
		return nil
	}
	return h.writeSettings(s.Config, changed)
}

// moveBackStep returns the paragraph that ends the output of a command which removes api.take_port, or "" if the user has not moved Ollama
// for that setting.
func (h Host) moveBackStep(ctx context.Context, s service.Service) string {
	// An interrupted command may have removed the setting already. Then Ollama is still on its new port, and no engine.url says so.
	text, _ := sharedfile.ReadFile(s.Config)
	_, systemdHasMoved := h.Ollama.TakenPort()
	hasOllama := func(address string) bool { return portkeeper.Identify(ctx, h.Network, address) == portkeeper.Ollama }
	isMeantToStay := systemdHasMoved || bytes.Contains(text, []byte(":11433"))
	isLeftBehind := !isMeantToStay && hasOllama(netx.MovedOllama) && !hasOllama(netx.UsualOllama)

	if !HasTakePort(s) && !isLeftBehind || h.hasMovedApp(ctx) {
		return ""
	}
	return "\nOne step is left to move Ollama back to port 11434.\n" + h.FindOllamaSetup(ctx).MoveBack + ".\n"
}

// HasTakePort reports whether the service's file turns api.take_port on. It is not parsed, because it may have a mistake.
func HasTakePort(s service.Service) bool {
	text, _ := sharedfile.ReadFile(s.Config)
	return setsTakePort(input.Text(text))
}

// takePortValuePattern finds the value of api.take_port outside comments.
var takePortValuePattern = regexp.MustCompile(`(?m)^[^#\n]*\btake_port: *["']?([^\s"',}#]*)`)

// setsTakePort reports whether a configuration file turns api.take_port on. It also works on a file with mistakes.
func setsTakePort(text []byte) bool {
	match := takePortValuePattern.FindSubmatch(text)
	return match != nil && config.TakePortAddress(string(match[1])) != ""
}
