package supervisor

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

const (
	startTime   = 300 * time.Millisecond // until a new process runs our code
	openTime    = 2 * time.Second        // until a node serves
	streamTime  = 20 * time.Second       // of a response of /stream
	closingTime = 10 * time.Millisecond  // for which the sockets of a killed process outlive its locks
)

// pc is a simulated Windows PC with one user.
type pc struct {
	t      *testing.T
	net    *memnet.Network
	host   *memnet.Host
	runDir string
	user   *program // the terminal, and the clients
	all    sync.WaitGroup

	mu       sync.Mutex
	holders  map[lockName]*holder
	programs []*program
	node     *program // the last one that has got its lock
	starts   []time.Time
	address  string
	mistake  error // in the configuration
	log      strings.Builder
}

type holder struct {
	program  *program
	want     context.CancelFunc
	released chan struct{}
}

// program is a process of the pc. It implements locks.
type program struct {
	*memnet.Process
	pc    *pc
	alive context.Context
	die   context.CancelFunc
}

// onPC runs a test on a PC whose configuration takes the port, and where nothing runs yet.
func onPC(t *testing.T, test func(*pc)) {
	synctest.Test(t, func(t *testing.T) {
		p := &pc{t: t, net: memnet.New(), runDir: t.TempDir(), holders: map[lockName]*holder{}, address: netx.UsualOllama}
		p.host = p.net.AddHost("pc")
		p.user = p.newProgram()
		defer func() {
			for _, program := range read(p, &p.programs) {
				program.kill()
			}
			p.all.Wait()
			time.Sleep(streamTime)
		}()
		test(p)
	})
}

func read[T any](p *pc, field *T) T {
	p.mu.Lock()
	defer p.mu.Unlock()
	return *field
}

func (p *pc) change(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do()
}

func (p *pc) Write(line []byte) (int, error) {
	p.change(func() { p.log.Write(line) })
	return len(line), nil
}

func (p *pc) newProgram() *program {
	program := &program{Process: p.host.NewProcess(), pc: p}
	program.alive, program.die = context.WithCancel(context.Background())
	p.change(func() { p.programs = append(p.programs, program) })
	return program
}

// start runs main in a new process, which ends with it.
func (p *pc) start(main func(*program)) *program {
	program := p.newProgram()
	p.all.Go(func() {
		defer program.kill()
		if periodic.Sleep(program.alive, startTime) {
			main(program)
		}
	})
	return program
}

func (p *program) isRunning() bool { return p.alive.Err() == nil }

// kill ends a process as Windows does: its threads and their mutexes go first, and its sockets last.
func (p *program) kill() {
	p.pc.change(func() {
		p.die()
		for name, h := range p.pc.holders {
			if h.program == p {
				p.pc.free(name, h)
			}
		}
	})
	time.AfterFunc(closingTime, p.Kill)
}

func (p *pc) free(name lockName, h *holder) {
	if p.holders[name] == h {
		delete(p.holders, name)
		close(h.released)
	}
}

func (p *program) acquire(ctx context.Context, name lockName) (lock, error) {
	wanted, want := context.WithCancel(context.Background())
	mine := &holder{program: p, want: want, released: make(chan struct{})}
	for {
		var current *holder
		p.pc.change(func() {
			if p.pc.holders[name] == nil && p.isRunning() {
				p.pc.holders[name] = mine
			}
			current = p.pc.holders[name]
		})
		if !p.isRunning() {
			return lock{}, errors.New("killed")
		}
		if current == mine {
			return lock{wanted: wanted, release: func() { p.pc.change(func() { p.pc.free(name, mine) }) }}, nil
		}

		select {
		case <-current.released:
		case <-p.alive.Done():
		case <-ctx.Done():
			return lock{}, ctx.Err()
		}
	}
}

func (p *program) ask(name lockName) {
	p.pc.change(func() {
		if h := p.pc.holders[name]; h != nil && p.isRunning() {
			h.want()
		}
	})
}

func (p *program) isHeld(name lockName) (isHeld bool) {
	p.pc.change(func() { isHeld = p.pc.holders[name] != nil })
	return isHeld
}

// respondAs responds with Ollama's version, slowly for /stream, and with a name in the header.
func respondAs(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Who", name)
		w.Header().Set("Seen", r.Host+" "+r.Header.Get("Origin"))
		_, _ = io.WriteString(w, `{"version":`)
		if r.URL.Path == "/stream" {
			w.(http.Flusher).Flush()
			periodic.Sleep(r.Context(), streamTime)
		}
		_, _ = io.WriteString(w, `"0.40.4"}`)
	}
}

// startOllama starts an Ollama that tries its address every second, as the desktop app does.
func (p *pc) startOllama(address string) *program {
	return p.start(func(self *program) {
		server := &http.Server{Handler: respondAs("ollama")}
		context.AfterFunc(self.alive, func() { server.Close() })
		for self.isRunning() {
			if l, err := self.Listen("tcp", address); err == nil {
				_ = server.Serve(l)
			}
			periodic.Sleep(self.alive, time.Second)
		}
	})
}

func (p *pc) startParent(replaces bool) *program {
	return p.start(func(self *program) {
		parent := parent{
			locks: self, network: self,
			Log: slog.New(slog.NewTextHandler(p, nil)), RunDir: p.runDir, Replaces: replaces,
			TakePort: func() (string, error) {
				if mistake := read(p, &p.mistake); mistake != nil {
					return "", mistake
				}
				return read(p, &p.address), nil
			},
		}
		parent.runNode = func() error {
			p.change(func() { p.starts = append(p.starts, time.Now()) })
			select {
			case <-p.start(p.runNode).alive.Done():
			case <-self.alive.Done():
			}
			return errors.Join(errors.New("exit status 1"), read(p, &p.mistake))
		}
		if err := parent.run(self.alive); err != nil && self.isRunning() {
			p.t.Errorf("the parent failed: %v", err)
		}
	})
}

// runNode takes the steps of a real node that matter here.
func (p *pc) runNode(self *program) {
	child, err := becomeChild(self.alive, self)
	if err != nil || read(p, &p.mistake) != nil {
		return
	}
	p.change(func() { p.node = self })
	address := read(p, &p.address)
	ctx, cancel := child.UntilStopped(self.alive)
	defer cancel()
	if !periodic.Sleep(ctx, openTime) || address == "" {
		<-ctx.Done()
		return
	}

	release := func() {}
	server := &http.Server{Handler: respondAs("node")}
	defer server.Close()
	keeperCtx, stopKeeper := context.WithCancel(context.Background())
	context.AfterFunc(ctx, func() {
		// A killed process closes no listener by itself.
		if !self.isRunning() {
			time.Sleep(closingTime)
		}
		stopKeeper()
	})
	portkeeper.New(address, portkeeper.Deps{
		Log: slog.New(slog.DiscardHandler), Network: self, Serve: func(l net.Listener) { _ = server.Serve(l) },
		UseOllamaAt: func(string) {}, MayBeApp: func(context.Context) bool { return true }, IsHandedOver: true,
		KeepsAppClients: true,
		AwaitTurn: func(ctx context.Context) {
			if endTurn, err := child.TakePort(ctx); err == nil {
				release = endTurn
			}
		},
	}).Run(keeperCtx)
	release()
	_ = server.Shutdown(self.alive)
}

// login starts Ollama and a parent, and waits until the node serves.
func (p *pc) login() (parent *program) {
	p.startOllama(netx.MovedOllama)
	parent = p.startParent(false)
	time.Sleep(5 * time.Second)
	p.wantServer("after the login", "node")
	return parent
}

func (p *pc) restart() error {
	return restart(p.t.Context(), p.user, func() error {
		p.startParent(true)
		return nil
	})
}

// get says who has sent a complete response: "node", "ollama" or "nobody".
func get(transport http.RoundTripper, url string) string {
	response, err := (&http.Client{Transport: transport}).Get(url)
	if err != nil {
		return "nobody"
	}
	defer response.Body.Close()
	if _, err := io.ReadAll(response.Body); err != nil {
		return "nobody"
	}
	return response.Header.Get("Who")
}

func (p *pc) get(address, path string) string {
	return get(&http.Transport{DialContext: p.user.Dial, DisableKeepAlives: true}, "http://"+address+path)
}

// stream begins a slow response on Ollama's port.
func (p *pc) stream() (who <-chan string) {
	result := make(chan string, 1)
	go func() { result <- p.get(netx.UsualOllama, "/stream") }()
	synctest.Wait()
	return result
}

// watchPort tries Ollama's port every 5 ms. The result stops that, and returns for how long nobody has responded.
func (p *pc) watchPort() (closedTime func() time.Duration) {
	const step = 5 * time.Millisecond
	ctx, cancel := context.WithCancel(p.user.alive)
	var closed time.Duration
	var watching sync.WaitGroup
	watching.Go(func() {
		periodic.Every(ctx, step, func() {
			// A hand-over takes no virtual time, so it must be over before the try.
			time.Sleep(time.Microsecond)
			conn, err := p.user.Dial(context.Background(), "tcp", netx.UsualOllama)
			if err != nil {
				closed += step
				return
			}
			conn.Close()
		})
	})
	return func() time.Duration {
		cancel()
		watching.Wait()
		return closed
	}
}

func (p *pc) want(what string, got, want any) {
	p.t.Helper()
	if got != want {
		p.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (p *pc) wantServer(when, who string) {
	p.t.Helper()
	p.want("who responds on port 11434 "+when, p.get(netx.UsualOllama, "/"), who)
}

func (p *pc) wantLogged(text string) {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !strings.Contains(p.log.String(), text) {
		p.t.Errorf("the log lacks %q:\n%s", text, &p.log)
	}
}
