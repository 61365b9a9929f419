package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v4/process"
)

var (
	// ErrNotFound says that no process runs the model, as far as this user can see.
	ErrNotFound = errors.New("the model's runner process was not found on this machine")
	// ErrUnsafe says that a restored cache could lead to a different response than prefilling the prompt.
	ErrUnsafe = errors.New("a saved KV cache may be incompatible")
)

// Query describes the runner to find.
type Query struct {
	// Path is that of the model's file, as the engine reports it.
	Path string
	// Port is set if the engine itself is the runner. Otherwise the engine has started it, with Path in its command line.
	Port string
	// Parent is the id of the engine's process, 0 if that is unknown.
	Parent int
	// Weights returns a fingerprint that differs for different models. It gets the time at which the runner has started.
	Weights func(started time.Time) (string, error)
	// AnyContext says that the model's cache does not depend on the size of the context. It does depend on it with some
	// methods of context extension.
	AnyContext bool
	// ForwardOnly becomes Facts.ForwardOnly.
	ForwardOnly bool
	Folders     Folders

	Key       string // the API key, if the server requires one
	Transport http.RoundTripper
}

// Folders say where a runner may save.
type Folders struct {
	Node  string // the only one that it may use
	Usual string // the one that it uses unless it was started with another; "" if there is none
}

// Find returns the runner of a loaded model.
func Find(ctx context.Context, w Query) (*Server, error) {
	p, args, err := findProcess(ctx, w)
	if err != nil {
		return nil, err
	}
	environ, _ := p.EnvironWithContext(ctx) // unreadable for another user; but llama.cpp itself refuses a cache of another type.
	given := settings{args, environ}
	if err := given.check(); err != nil {
		return nil, err
	}
	address := net.JoinHostPort(given.host(), cmp.Or(given.port(), w.Port))
	s := &Server{pid: p.Pid, url: "http://" + address, key: w.Key, transport: w.Transport}
	s.misplaced = given.checkFolder(w.Folders)
	props, err := s.call(ctx, "/props", nil)
	if err != nil {
		return nil, err
	}
	s.marker, s.path = props.Get("media_marker").Str, props.Get("model_path").Str
	build := props.Get("build_info").Str
	if s.path != w.Path || build == "" {
		return nil, fmt.Errorf("%w: a different process is listening at %s", ErrNotFound, address)
	}
	started, err := p.CreateTimeWithContext(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotFound, err)
	}
	weights, err := w.Weights(time.UnixMilli(started))
	if err != nil {
		return nil, err
	}
	s.facts = Facts{
		ID:      fmt.Sprint(p.Pid, " ", address, " ", s.marker),
		Context: int(props.Get("default_generation_settings.n_ctx").Int()), Memory: given.cacheMemory(), ForwardOnly: w.ForwardOnly,
	}
	binding := append([]string{weights, build}, given.ofCache()...)
	if !w.AnyContext {
		binding = append(binding, strconv.Itoa(s.facts.Context))
	}
	s.facts.Binding = strings.Join(binding, "\n")
	return s, nil
}

// findProcess returns the only llama-server that fits.
func findProcess(ctx context.Context, w Query) (found *process.Process, foundArgs []string, err error) {
	pids, err := process.PidsWithContext(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrNotFound, err)
	}
	for _, pid := range pids {
		p := &process.Process{Pid: pid}
		args, err := p.CmdlineSliceWithContext(ctx)
		if err != nil || !w.fits(args) || !w.isOwn(ctx, p) {
			continue
		}
		if found != nil {
			if parent, _ := p.PpidWithContext(ctx); parent != found.Pid { // else found is only a wrapper that starts it
				return nil, nil, fmt.Errorf("%w: several processes run the same model file", ErrNotFound)
			}
		}
		found, foundArgs = p, args
	}
	if found == nil {
		return nil, nil, ErrNotFound
	}
	return found, foundArgs, nil
}

// fits reports whether a command line is that of the runner to find.
func (w Query) fits(args []string) bool {
	if !runsLlamaServer(args) {
		return false
	}
	for i := range args {
		args[i] = strings.Trim(args[i], `"`)
	}
	if w.Port != "" {
		port := settings{args: args}.port()
		return port == w.Port || (port == "" && slices.Contains(defaultPorts, w.Port))
	}
	return slices.Contains(args, "--port") && strings.Contains(strings.Join(args, " "), w.Path) // Windows splits a path at its spaces
}

// loader matches the programs that run another one inside their own process. Some packages start llama-server through one.
var loader = regexp.MustCompile(`^(ld[-.]|qemu-|rosetta$)`)

// runsLlamaServer reports whether a command line's program is llama-server. A node or a log viewer may have that word as an argument.
func runsLlamaServer(args []string) bool {
	if len(args) == 0 {
		return false
	}
	program := args[0]
	if strings.HasPrefix(program, `"`) { // Windows splits a quoted path at its spaces
		program, _, _ = strings.Cut(strings.Join(args, " ")[1:], `"`)
	}
	if loader.MatchString(baseName(program)) {
		program = loadedProgram(args[1:])
	}
	return strings.HasPrefix(baseName(program), "llama-server")
}

// loadedProgram returns the first of a loader's arguments that is neither an option nor its value.
func loadedProgram(args []string) string {
	for i := 0; i < len(args); i++ {
		switch {
		case args[i] == "--inhibit-cache": // it has no value
		case strings.HasPrefix(args[i], "-"):
			i++
		default:
			return args[i]
		}
	}
	return ""
}

func baseName(path string) string { return path[strings.LastIndexAny(path, `/\`)+1:] }

// generations bounds the chain of processes from an engine to its runner.
const generations = 5

// isOwn reports whether a process is the engine or one of its descendants. It also returns true if the engine's process is unknown.
func (w Query) isOwn(ctx context.Context, p *process.Process) bool {
	if w.Parent == 0 {
		return true
	}
	for range generations {
		if int(p.Pid) == w.Parent {
			return true
		}
		parent, err := p.PpidWithContext(ctx)
		if err != nil {
			return false
		}
		p = &process.Process{Pid: parent}
	}
	return false
}
