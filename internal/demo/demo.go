// Package demo runs a cluster of processes on this machine, and kills a node in the middle of a response to show a failover.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/node"
)

const (
	firstPort        = 11435                      // the search for free ports begins here
	checkoutOllama   = ".cache/engine/bin/ollama" // where `make engine` puts Ollama in a checkout
	trainedModelFile = ".cache/trained/chat.gguf" // where `make trained` puts a small, really trained model in a checkout
	stepTimeout      = 2 * time.Minute            // for one step, such as starting an engine or creating a model
	stopGrace        = 45 * time.Second           // longer than the node.stop_grace of the demo's nodes
	restartPause     = 2 * time.Second
	clientTimeout    = 30 * time.Second // for a call to a node's management API
)

// MaxNodes is the size of the largest demo cluster.
const MaxNodes = 32

// Options configure a demo.
type Options struct {
	Nodes    int      // from 1 to MaxNodes
	Engine   string   // the ollama program; "" for the installed one
	Models   []string // GGUF files; none for the demo's own tiny models
	Keep     bool     // keep the demo's files when it ends
	Out      io.Writer
	Terminal bool // Out can show colors
}

// Run runs the demo until ctx ends. It starts each node by running the current program with the command serve.
func Run(ctx context.Context, o Options) error {
	d := demo{nodes: o.Nodes, engine: o.Engine, models: o.Models, keep: o.Keep, out: o.Out, terminal: o.Terminal}
	return d.run(ctx)
}

// demo runs several nodes on this machine. Each is a process with its own Ollama.
type demo struct {
	nodes     int
	engine    string   // the ollama program
	models    []string // GGUF files; the first one generates the response that is shown
	trained   bool     // the first model is trainedModelFile
	ownModels bool     // the models are the demo's own choice, not the user's
	keep      bool     // dir is kept when the demo ends
	dir       string   // the temporary folder for all files
	members   []*demoNode
	ready     atomic.Bool // all nodes have started; from now on a node that ends is restarted
	program   string      // the path of this executable

	printing sync.Mutex // guards out
	out      io.Writer
	terminal bool
}

// run starts the nodes, creates the models on each, kills one node during a response, prints instructions, and waits for Ctrl-C.
func (d *demo) run(ctx context.Context) (err error) {
	if d.program, err = os.Executable(); err != nil {
		return fmt.Errorf("find own program: %w", err)
	}
	if d.dir, err = os.MkdirTemp("", "ollamamax-demo-"); err != nil {
		return fmt.Errorf("make a folder for the nodes: %w", err)
	}
	defer func() {
		if d.keep {
			fmt.Fprintln(d.out, "kept", d.dir)
			return
		}
		err = errors.Join(err, sharedfile.RemoveAll(d.dir))
	}()

	if d.engine, err = findOllama(ctx, input.Path(d.engine), d.dir); err != nil {
		return err
	}
	if err := d.findModels(); err != nil {
		return err
	}
	removeSecretDir := makeSecretDir()
	defer removeSecretDir()
	if err := d.makeNodes(); err != nil {
		return err
	}

	// Cancelling ctx stops the nodes. They must have ended before their files are removed.
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel(nil)

	// The first node creates the cluster, and the others join it with a token.
	var token string
	for i, n := range d.members {
		cmd, err := d.start(n, token)
		if err != nil {
			return err
		}
		running.Go(func() {
			if err := d.keepRunning(ctx, n, cmd); err != nil {
				cancel(err)
			}
		})
		if i == 0 && d.nodes > 1 {
			if token, err = d.joinToken(ctx); err != nil {
				return errors.Join(stopCause(ctx), err)
			}
		}
	}

	if err := d.prepare(ctx); err != nil {
		if ctx.Err() != nil {
			return stopCause(ctx)
		}
		return err
	}
	d.ready.Store(true)

	if d.nodes > 1 {
		if err := d.killDuringResponse(ctx); err != nil && ctx.Err() == nil {
			d.printf("\nThe demo could not kill a node in the middle of a response: %s\n", plaintext.Line(err.Error()))
		}
	}
	if ctx.Err() == nil {
		d.printInstructions(ctx)
	}

	<-ctx.Done()
	d.printf("stopping\n")
	return stopCause(ctx)
}

// printf prints a text in one piece, so that other goroutines cannot interleave their output with it.
func (d *demo) printf(format string, args ...any) {
	d.printing.Lock()
	defer d.printing.Unlock()
	fmt.Fprintf(d.out, format, args...)
}

// keepRunning waits for a node's process to end and ends its Ollama too, as when a machine loses power. Once the demo is ready, the
// node is then restarted. An error ends the demo.
func (d *demo) keepRunning(ctx context.Context, n *demoNode, cmd *exec.Cmd) error {
	for {
		exitErr := runUntil(ctx, cmd)
		if err := node.EndOrphan(n.dataDir(), slog.New(slog.DiscardHandler)); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return nil
		}

		if !d.ready.Load() {
			return fmt.Errorf("%s exited: %v", n.name, exitErr)
		}
		if !n.killedByDemo.Load() {
			d.printf("%s exited (%v) and will be restarted\n", n.name, exitErr)
		}

		if !periodic.Sleep(ctx, restartPause) {
			return nil
		}
		var err error
		if cmd, err = d.start(n, ""); err != nil {
			return err
		}
	}
}

// stopCause returns the error that ended the demo, or nil if the user stopped it.
func stopCause(ctx context.Context) error {
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}

// joinToken waits for the first node and asks it for a token that admits the others.
func (d *demo) joinToken(ctx context.Context) (string, error) {
	first := d.members[0]
	if err := first.wait(ctx, func(api.Health) bool { return true }); err != nil {
		return "", err
	}

	c, err := api.NewClient(first.url(), datadir.LocalSecret(first.url()), clientTimeout)
	if err != nil {
		return "", err
	}
	var t api.Token
	err = c.Call(ctx, http.MethodPost, "/api/v1/tokens", api.TokenRequest{Uses: len(d.members)}, &t)
	return t.Token, err
}

// prepare waits for the nodes and installs the models. If the trained model does not work, the demo goes on without it.
func (d *demo) prepare(ctx context.Context) error {
	for _, n := range d.members {
		if err := n.waitForEngine(ctx); err != nil {
			return err
		}
	}

	if d.trained {
		err := d.installAndProbe(ctx, d.models[:1])
		if err == nil {
			return d.install(ctx, d.models[1:])
		}
		if ctx.Err() != nil || len(d.models) == 1 {
			return err
		}

		d.printf("The trained model %s does not work (%s). %s", trainedModelFile, plaintext.Line(err.Error()), ownModelInstead)
		d.models = d.models[1:]
		d.trained = false
	}

	return d.installAndProbe(ctx, d.models)
}

// installAndProbe installs models, and sends one prompt to check that the demo's first model works.
func (d *demo) installAndProbe(ctx context.Context, files []string) error {
	if err := d.install(ctx, files); err != nil {
		return err
	}
	return d.probe(ctx)
}

// install creates models on each node.
func (d *demo) install(ctx context.Context, files []string) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, n := range d.members {
		group.Go(func() error {
			for _, file := range files {
				if err := createModel(ctx, n.url(), modelName(file), file); err != nil {
					return fmt.Errorf("%s: %w", n.name, err)
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// probe sends one prompt to the first model.
func (d *demo) probe(ctx context.Context) error {
	body := fmt.Sprintf(`{"model":%q,"prompt":"Hello","options":{"num_predict":1}}`, modelName(d.models[0]))
	return post(ctx, d.members[0].url()+dialect.GenerateRoute, strings.NewReader(body))
}

// printInstructions says how to send prompts to the nodes, and how to kill a node.
func (d *demo) printInstructions(ctx context.Context) {
	// The commands that kill a node need a Unix shell.
	killText := ""
	if d.nodes > 1 && runtime.GOOS != "windows" {
		killText = d.killCommands(ctx)
	}

	first := d.members[0]
	var addrs []string
	for _, n := range d.members {
		addrs = append(addrs, n.name+" "+n.url())
	}

	send := "curl %s/api/generate -d %s"
	if runtime.GOOS == "windows" {
		send = "Invoke-RestMethod %s/api/generate -Method Post -Body %s"
	}
	body := fmt.Sprintf(`{"model":%q,"prompt":"Hello","stream":false}`, modelName(d.models[0]))
	prompt := fmt.Sprintf(send, first.url(), cluster.Quote(runtime.GOOS, body))
	list := cluster.WithOllamaHost(runtime.GOOS, first.url(), typedName(d.engine)+" list")

	d.printf(`
OllamaMax is ready at %s

  %s

Any Ollama, OpenAI or Anthropic client works with it: %s
You can send requests to any node: %s
%sSee the cluster: %[6]s status --api %[1]s
Open the web UI: %[6]s ui --api %[1]s
Press Ctrl-C to stop the demo.
`, first.url(), prompt, list, strings.Join(addrs, ", "), killText, typedName(d.program))
}

// typedName returns what a user types to run the program at a path: its name if the PATH leads to it, or else the path.
func typedName(path string) string {
	name := strings.TrimSuffix(filepath.Base(path), ".exe")

	// If the PATH has no such program, found is "" and Stat fails.
	found, _ := exec.LookPath(name)
	inPath, err := os.Stat(found)
	program, _ := os.Stat(path)
	if err == nil && os.SameFile(inPath, program) {
		path = name
	}
	return cluster.QuoteProgram(runtime.GOOS, path)
}
