package portkeeper

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// desktop is a machine with a Keeper. It is also the node's network, and so knows on which addresses the node listens.
type desktop struct {
	netx.Network
	t       *testing.T
	listen  string
	hasIPv6 bool
	isApp   bool

	mu     sync.Mutex
	held   map[string]bool
	engine string
	log    strings.Builder
}

func (d *desktop) Listen(network, address string) (net.Listener, error) {
	if address == AppClients && !d.hasIPv6 {
		return nil, syscall.EADDRNOTAVAIL
	}
	return d.Network.Listen(network, address)
}

func (d *desktop) Write(line []byte) (int, error) {
	d.change(func() { d.log.Write(line) })
	return len(line), nil
}

func (d *desktop) change(do func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	do()
	if d.engine == netx.UsualOllama && d.held["11434"] {
		d.t.Error("the node listens at its engine's address, want it never to call itself")
	}
}

func (d *desktop) holds(port string) (held bool) {
	d.change(func() { held = d.held[port] })
	return held
}

func (d *desktop) startNode() (stop func()) {
	d.change(func() { d.engine = netx.MovedOllama })
	keeper := New(d.listen, Deps{
		Log:         slog.New(slog.NewTextHandler(d, nil)),
		Network:     d,
		UseOllamaAt: func(address string) { d.change(func() { d.engine = address }) },
		MayBeApp:    func(context.Context) bool { return d.isApp },
		Serve: func(l net.Listener) {
			_, port, _ := net.SplitHostPort(l.Addr().String())
			d.change(func() { d.held[port] = true })
			// The node looks like an Ollama, so that only the Keeper's order of steps keeps it from finding itself.
			_ = http.Serve(l, respondWith(ollamaVersion))
			d.change(func() { d.held[port] = false })
		},
	})
	return inBackground(keeper.Run)
}

// startProgram runs a server that tries to listen again and again, as the desktop app does.
func (d *desktop) startProgram(address string, retry time.Duration, handler http.Handler) (listens *atomic.Bool, stop func()) {
	listens = new(atomic.Bool)
	return listens, inBackground(func(ctx context.Context) {
		server := &http.Server{Handler: handler}
		context.AfterFunc(ctx, func() { server.Close() })
		for ctx.Err() == nil {
			if l, err := d.Network.Listen("tcp", address); err == nil {
				listens.Store(true)
				_ = server.Serve(l)
				return
			}
			time.Sleep(retry)
		}
	})
}

func inBackground(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

const ollamaVersion = `{"version":"0.40.4"}`

func respondWith(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }
}

// closedTime waits, and returns for how much of that time the node has not listened on port 11434.
func (d *desktop) closedTime(wait time.Duration) (closed time.Duration) {
	const step = 500 * time.Millisecond
	for range wait / step {
		time.Sleep(step)
		synctest.Wait()
		if !d.holds("11434") {
			closed += step
		}
	}
	return closed
}

func (d *desktop) want(what string, got, want any) {
	d.t.Helper()
	if got != want {
		d.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (d *desktop) wantEngine(address, logged string) {
	d.change(func() {
		d.want("the engine's address", d.engine, address)
		d.want("the log has "+logged, strings.Contains(d.log.String(), logged), true)
	})
}

// A seed draws a machine and twelve troubles. Before each of them, Ollama runs on port 11433, and the node must have its ports.
func TestGeneratedLoginsLeaveOllamaAndTheNodeWorking(t *testing.T) {
	for seed := range uint64(16) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runLogins(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func runLogins(t *testing.T, random *rand.Rand) {
	upTo := func(most time.Duration) time.Duration { return time.Duration(random.Int64N(int64(most))) }
	anyAddress := func() string { return []string{netx.UsualOllama, "0.0.0.0:11434"}[random.IntN(2)] }
	d := &desktop{Network: memnet.New().AddHost("pc"), t: t, held: map[string]bool{}}
	d.listen, d.hasIPv6, d.isApp = anyAddress(), random.IntN(4) > 0, random.IntN(4) > 0
	stopNode := d.startNode()
	defer func() { stopNode() }()

	for range 12 {
		retry := time.Second + upTo(1900*time.Millisecond)
		_, stopOllama := d.startProgram(netx.MovedOllama, retry, respondWith(ollamaVersion))
		time.Sleep(5*time.Second + upTo(time.Second))
		d.want("closed beside a running Ollama", d.closedTime(upTo(90*time.Second)), time.Duration(0))
		d.want("the app's clients are served", d.holds("11433"), d.hasIPv6)
		d.wantEngine(netx.MovedOllama, "")
		d.change(d.log.Reset)
		stopOllama()

		switch random.IntN(5) {
		case 0:
			d.want("closed while Ollama restarts", d.closedTime(upTo(time.Minute)), time.Duration(0))
		case 1:
			d.staysAway(time.Duration(1 + random.IntN(3)))
		case 2:
			// After a reboot, either of the two may start first.
			within := 65 * time.Second
			if !d.isApp || random.IntN(2) == 0 {
				stopNode()
				stopNode = d.startNode()
				within = time.Second / 2
			}
			time.Sleep(upTo(2*time.Minute) * time.Duration(random.IntN(2)))
			d.losesItsVariable(anyAddress(), retry, within)
		case 3:
			stopNode()
			_, stopOther := d.startProgram(anyAddress(), retry, respondWith("a web site"))
			_, stopOllama = d.startProgram(netx.MovedOllama, retry, respondWith(ollamaVersion))
			synctest.Wait()
			stopNode = d.startNode()
			time.Sleep(time.Second)
			stopOllama()
			time.Sleep(upTo(70 * time.Second))
			d.wantEngine(netx.MovedOllama, "another program uses")
			stopOther()
		case 4:
			stopNode()
			stopNode = d.startNode()
			d.want("closed until Ollama's first start", d.closedTime(70*time.Second), 70*time.Second)
			_, stopOllama = d.startProgram(netx.MovedOllama, retry, respondWith(ollamaVersion))
			d.want("closed after Ollama's first start", d.closedTime(time.Second), time.Duration(0))
			stopOllama()
		}
	}
}

func (d *desktop) staysAway(minutes time.Duration) {
	closed := d.closedTime(minutes*time.Minute + 10*time.Second)
	if !d.isApp {
		d.want("closed beside a stopped container", closed, time.Duration(0))
		return
	}
	d.want("closed without the app", closed, minutes*3*time.Second)
	d.wantEngine(netx.MovedOllama, "releasing port 11434")
}

func (d *desktop) losesItsVariable(address string, retry, within time.Duration) {
	listens, stop := d.startProgram(address, retry, respondWith(ollamaVersion))
	time.Sleep(within)
	d.want("Ollama has its port back", listens.Load(), true)
	d.wantEngine(netx.UsualOllama, "Ollama is back on port 11434")

	stop()
	d.want("free for Ollama's next start", d.closedTime(90*time.Second), 90*time.Second)
}

func TestOriginsFollowOllamaAndOutliveIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &desktop{Network: memnet.New().AddHost("pc"), t: t}
		origins := NewOrigins(d)
		sites := []string{"https://a.example", "https://b.example"}
		for i, allowed := range sites {
			_, stop := d.startProgram(netx.MovedOllama, time.Second, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Origin") == allowed {
					w.Header().Set("Access-Control-Allow-Origin", allowed)
				}
			}))
			synctest.Wait()

			for _, state := range []string{"running", "stopped"} {
				d.want("the origin of a "+state+" Ollama", origins.Allowed(t.Context(), allowed), allowed)
				d.want("another origin beside a "+state+" Ollama", origins.Allowed(t.Context(), sites[1-i]), "")
				stop()
			}
		}
	})
}
