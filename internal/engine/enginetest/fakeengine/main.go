// Command fakeengine is package enginetest as a process: a fake Ollama, llama-server or OpenAI server on a port.
//
//	fakeengine -listen 127.0.0.1:11434 -model llama3 -slots 4 -token-gap 10ms
//	fakeengine -folder models       pulls, pushes and keeps models there as Ollama does
//	fakeengine serve                as `ollama serve`, for a supervisor
//
// As `ollama serve` it listens on OLLAMA_HOST. Its flags come from FAKEENGINE_ARGS and its models from FAKEENGINE_MODELS.
// With FAKEENGINE_CHILD=1 it starts a child, as Ollama starts its runner. It ends the child when it is told to end, and leaves
// it behind when it is killed.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// runner is the argument with which the child is started.
const runner = "runner"

func main() {
	log.SetFlags(0)
	args := os.Args[1:]
	if len(args) > 0 && args[0] == runner {
		// The child only waits for the signal that ends it.
		time.Sleep(time.Hour)
		return
	}

	if err := run(args); err != nil {
		log.Fatal("fakeengine: ", err)
	}
}

// run serves until a signal comes.
func run(args []string) error {
	listen, cfg, err := parse(args, os.Getenv)
	if err != nil {
		return err
	}

	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	fmt.Println("listening on", listener.Addr())

	if os.Getenv("FAKEENGINE_CHILD") == "1" {
		child := exec.Command(os.Args[0], runner)
		if err := child.Start(); err != nil {
			return err
		}
		defer func() {
			// The errors are ignored, because Wait reports the kill itself as one.
			_ = child.Process.Kill()
			_ = child.Wait()
		}()
	}

	server := &http.Server{Handler: enginetest.New(cfg)}
	go func() {
		<-signals
		_ = server.Close()
	}()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// parse reads the command line and the environment.
func parse(args []string, getenv func(string) string) (listen string, cfg enginetest.Config, err error) {
	listen = "127.0.0.1:0"
	if len(args) > 0 && args[0] == "serve" {
		args = args[1:]
		listen = getenv("OLLAMA_HOST")
	}

	addModel := func(spec string) error {
		m, err := parseModel(spec)
		cfg.Models = append(cfg.Models, m)
		return err
	}

	flags := flag.NewFlagSet("fakeengine", flag.ContinueOnError)
	flags.StringVar(&listen, "listen", listen, "`HOST:PORT` to serve on")
	flags.Func("kind", "API to serve: ollama (default), openai or llama-server", func(s string) error {
		cfg.Kind = enginetest.Kind(s)
		return nil
	})
	flags.Func("model", "a model to hold, repeatable: `NAME[,DIGEST][,size=BYTES][,thinking][,vision]`", addModel)
	flags.Func("folder", "`DIR` of models in Ollama's form, instead of -model", func(s string) (err error) {
		cfg.Folder, err = filepath.Abs(s)
		return err
	})
	flags.Func("vram", "`GiB` of a GPU, on which Ollama chooses the window and the slots (default: no limit)", func(s string) error {
		gib, err := strconv.ParseInt(s, 10, 64)
		cfg.GPU = &enginetest.GPU{VRAM: gib << 30, RAM: gib << 30}
		return err
	})
	flags.IntVar(&cfg.Slots, "slots", 0, "requests answered at once (default 1)")
	flags.IntVar(&cfg.Queue, "queue", 0, "requests that may wait, -1 for none (default 512)")
	flags.IntVar(&cfg.Context, "context", 0, "context length in tokens without num_ctx (default 4096)")
	flags.BoolVar(&cfg.Truncates, "truncates", false, "truncate or refuse a prompt that is longer than the context")
	flags.StringVar(&cfg.Version, "version", "", "`VERSION` of Ollama to imitate (default "+enginetest.NewestVersion+")")
	flags.IntVar(&cfg.Length, "length", 0, "tokens of an answer without a limit (default 64)")
	flags.IntVar(&cfg.Thoughts, "thoughts", 0, "tokens that a thinking model thinks (default 8)")
	flags.BoolVar(&cfg.ContinuesJSON, "continues-json", false, "finish JSON that the prompt has begun, even without a format")
	flags.BoolVar(&cfg.MarksImages, "marks-images", false, "show in a rendered prompt where its images are")
	flags.BoolVar(&cfg.ReturnsContext, "returns-context", false, "return a context on /api/generate")
	flags.DurationVar(&cfg.LoadTime, "load-time", 0, "time to load a model")
	flags.IntVar(&cfg.MaxLoadedModels, "memory", 0, "models that can be loaded at a time (default all)")
	flags.Float64Var(&cfg.Prefill, "prefill", 0, "prompt tokens read a second, 0 for at once")
	flags.IntVar(&cfg.CacheTokens, "kept", 0, "tokens of prompts that a slot keeps (default: the last prompt)")
	flags.DurationVar(&cfg.FirstToken, "first-token", 0, "time from the prompt to the first token")
	flags.DurationVar(&cfg.TokenGap, "token-gap", 0, "time between two tokens")
	flags.Float64Var(&cfg.Contention, "contention", 0, "n streams take n^`X` times as long, and a prefill holds them up (default: no slowdown)")

	for _, spec := range strings.Fields(getenv("FAKEENGINE_MODELS")) {
		err = errors.Join(err, addModel(spec))
	}
	args = append(strings.Fields(getenv("FAKEENGINE_ARGS")), args...)
	err = errors.Join(err, flags.Parse(args))
	if err == nil && flags.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	return listen, cfg, err
}

// parseModel parses NAME[,DIGEST][,size=BYTES][,thinking][,vision].
func parseModel(spec string) (m enginetest.Model, err error) {
	name, rest, _ := strings.Cut(spec, ",")
	m.Name = name

	for _, field := range strings.Split(rest, ",") {
		size, isSize := strings.CutPrefix(field, "size=")
		switch {
		case isSize:
			m.Size, err = strconv.ParseInt(size, 10, 64)
		case field == "thinking":
			m.Thinking = true
		case field == "vision":
			m.Vision = true
		default:
			m.Digest = field
		}
	}
	return m, err
}
