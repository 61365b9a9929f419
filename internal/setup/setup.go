// Package setup installs OllamaMax, changes the kind of its installation, and uninstalls it. It decides which steps are needed, and in
// which order. Package service knows how a system performs each of them, and package main has the flags and the terminal.
//
// Any step may fail or be the last one. Repeating the command, or reversing it, then leads to the requested state with all of the node's
// data and all models, and port 11434 responds if it did before. A command therefore decides by what it finds on the machine, and every
// change goes through its Host, whose fake interrupts it there.
//
// Start reading at Install. ChangeKind and Uninstall are the other entry points.
package setup

import (
	"context"
	"errors"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/connect"
)

// User is the person who runs a command.
type User interface {
	// Say prints a result, and Warn a remark for standard error. Neither adds a line break.
	Say(format string, args ...any)
	Warn(format string, args ...any)
	// CanAnswer reports whether somebody would answer a question now.
	CanAnswer() bool
	// Agrees asks a question, and reports whether the answer is yes. Unless CanAnswer, it prints nothing, and the answer is no.
	Agrees(ctx context.Context, explanation, question string) bool
}

// Commands are the parts of other commands that an installation or a removal runs. They talk to the user themselves.
type Commands interface {
	// BackUp saves a backup of the cluster behind c in a folder, and returns the file's path.
	BackUp(ctx context.Context, c *api.Client, folder string) (file string, err error)
	// PlacementText describes where a model should be, as `ollamamax models` does.
	PlacementText(*api.Desired) string
	// OfferFailover ends an installation with a join token. hasJoined is false if the node was a member already.
	OfferFailover(ctx context.Context, c *api.Client, status api.Status, hasJoined bool) error

	// Connect checks a cluster's URL and key, saves them in cfg.DataDir, and returns the names of the nodes that respond.
	Connect(ctx context.Context, cfg connect.Config) (reachable []string, err error)

	// EngineNote returns a note if OLLAMA_HOST names another Ollama than the node's, and otherwise "".
	EngineNote(config.Config) string
	// ExplainBusyPort adds a note to an error if OLLAMA_HOST may be why the node's port is in use.
	ExplainBusyPort(error, config.Config) error

	// Leave takes the node behind c out of its cluster.
	Leave(ctx context.Context, c *api.Client) error
	// IsUsageError reports whether an error of Leave is a mistake on the command line, which no --force overrides.
	IsUsageError(error) bool
	// DisableCaches undoes `ollamamax cache on`, and reports whether there was anything to undo.
	DisableCaches() (found bool, err error)
}

// job is one run of a command.
type job struct {
	Host
	User
	commands Commands
	request  Request
}

var errLocked = errors.New("another `ollamamax install` or `uninstall` is running on this machine, so nothing was changed: " +
	"let it finish, and repeat this command")

// alone runs a command's steps, unless another command is running. Each of the two would undo what the other has checked.
func (j *job) alone(ctx context.Context, steps func(context.Context) error) error {
	unlock, err := j.Services.Lock()
	if err != nil {
		return err
	}
	defer unlock()
	return steps(ctx)
}

// unasked is a user who is told everything, but gets no questions.
type unasked struct{ User }

func (unasked) CanAnswer() bool { return false }

func (unasked) Agrees(context.Context, string, string) bool { return false }

// sayer is a writer whose text a user reads.
type sayer struct{ User }

func (s sayer) Write(text []byte) (int, error) {
	s.Say("%s", text)
	return len(text), nil
}
