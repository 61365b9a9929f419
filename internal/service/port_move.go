package service

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/ollama/ollama/envconfig"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// When the node takes over Ollama's port, Ollama is moved to another one at each of its starts. These files describe the last move.
// They are in /run, so that no boot finds outdated ones.
const (
	portDir = "/run/ollamamax-port"
	// movedEnvironment has the OLLAMA_HOST that replaces the user's. systemd reads it after MoveOllama has ended.
	movedEnvironment = portDir + "/ollama.env"
	// takenPort has a Port for the node: the address in the first line, and an origin in each further one.
	takenPort = portDir + "/port"
)

// Port is the address and the allowed origins that the user has set for Ollama.
type Port struct {
	Listen  string   // from OLLAMA_HOST, as HOST:PORT
	Origins []string // from OLLAMA_ORIGINS
}

func (p Port) lines() []string { return append([]string{p.Listen}, p.Origins...) }

// TakenPort returns the port that the node must serve, if Ollama has moved.
func TakenPort() (port Port, hasMoved bool) {
	text, err := sharedfile.ReadFile(takenPort)
	if err != nil {
		return Port{}, false
	}
	lines := strings.Split(string(text), "\n")
	return Port{Listen: lines[0], Origins: lines[1:]}, true
}

// portIn interprets an environment with Ollama's own code. That reads only this process's variables, so they are replaced meanwhile.
func portIn(environment []string) Port {
	// Setenv and Unsetenv fail only for an invalid name.
	for _, name := range []string{"OLLAMA_HOST", "OLLAMA_ORIGINS"} {
		own := os.Getenv(name)
		defer func() { _ = os.Setenv(name, own) }()

		_ = os.Unsetenv(name)
		for _, variable := range environment {
			if value, found := strings.CutPrefix(variable, name+"="); found {
				_ = os.Setenv(name, value)
			}
		}
	}
	return Port{Listen: envconfig.Host().Host, Origins: envconfig.AllowedOrigins()}
}

// MoveOllama runs as root before each start of Ollama's service, with that service's environment. It starts the proxy on Ollama's address,
// and tells Ollama its new one. After an error, Ollama keeps its port.
func (s Service) MoveOllama(ctx context.Context) error {
	port := portIn(os.Environ())
	before, _ := TakenPort()

	// Ollama's installer copies a user's PATH into the unit, and root must not run programs from there.
	os.Clearenv()
	_ = os.Setenv("PATH", "/usr/bin:/bin")

	err := s.move(ctx, port)
	if err != nil {
		err = errors.Join(err, run(ctx, "/bin/sh", "-c", removeProxy))
	}

	if now, _ := TakenPort(); !slices.Equal(now.lines(), before.lines()) {
		err = errors.Join(err, restartNode(ctx))
	}
	return err
}

// move starts the proxy, and then writes the files from which the node and Ollama learn their addresses.
func (s Service) move(ctx context.Context, port Port) error {
	if err := port.checkMovable(ctx); err != nil {
		return err
	}
	if err := startProxy(ctx, s.Program, port.Listen); err != nil {
		return err
	}

	if err := writePublic(takenPort, []byte(strings.Join(port.lines(), "\n"))); err != nil {
		return err
	}
	if err := writePublic(movedEnvironment, []byte("OLLAMA_HOST="+netx.MovedOllama+"\n")); err != nil {
		return err
	}

	// The port may have been given back meanwhile, which begins with the drop-in.
	if !HasOllamaPort() {
		return errTakeoverRemoved
	}
	return nil
}

// restartNode has a running node read these files again. It does not wait, because the node starts only after Ollama.
func restartNode(ctx context.Context) error {
	return run(ctx, "systemctl", "--no-block", "try-restart", Name)
}
