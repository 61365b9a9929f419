// Package portkeeper holds port 11434 for a node whose user has moved Ollama to port 11433, as is necessary without systemd.
//
// Nothing guarantees that such an Ollama stays there. A desktop app that has lost its OLLAMA_HOST tries to listen on port 11434 every
// second, and is useless until that works. The Keeper therefore takes the port only once it has seen Ollama on port 11433, releases it
// now and then while Ollama is missing, and tells the node where Ollama is.
//
// Start reading at Keeper.Run.
package portkeeper

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

const (
	// AppClients is where the app's chat window and the ollama command connect first if OLLAMA_HOST is localhost:11433.
	// With the same variable, Ollama's server listens only on netx.MovedOllama, so these clients fall back to it while the node is stopped.
	AppClients = "[::1]:" + netx.MovedOllamaPort
)

const (
	bootCheckInterval = 250 * time.Millisecond // until Ollama is seen, because its clients are refused meanwhile
	checkInterval     = time.Second
	idleCheckInterval = 5 * time.Second
	releaseInterval   = time.Minute
	releaseTime       = 3 * time.Second
	handOverTime      = 2 * time.Second // in which a killed process has closed its sockets
	handOverInterval  = 2 * time.Millisecond
)

// ollamaState is what a Keeper knows of Ollama. The node listens on port 11434 only while it is running or missing.
type ollamaState int

const (
	unseen  ollamaState = iota // since the node's start, so it may need either port
	running                    // at netx.MovedOllama
	missing                    // from netx.MovedOllama
	back                       // at netx.UsualOllama, which it also keeps while it is stopped, because it will need it at its next start
)

// Deps are the values and functions that a Keeper needs from its node.
type Deps struct {
	Log     *slog.Logger
	Network netx.Network
	// Serve serves a listener until that is closed. The connections that it has accepted must outlive it.
	Serve func(net.Listener)
	// UseOllamaAt tells the node the new address of its Ollama, which is netx.MovedOllama at first. No listener is open meanwhile.
	UseOllamaAt func(address string)
	// MayBeApp reports whether the running Ollama may belong to a desktop app.
	MayBeApp func(context.Context) bool
	// KeepsAppClients keeps AppClients open while Ollama is back at netx.UsualOllama. The setting "Expose Ollama to the network" moves a desktop
	// app's server there, but its window and the ollama command still connect to port 11433, and would find nothing.
	KeepsAppClients bool
	// HasNoOtherEngine, unless it is nil, reports whether nothing could serve a request while Ollama is missing. AppClients is then
	// closed, because the ollama command starts a desktop app that the user has quit only if its connection is refused.
	HasNoOtherEngine func() bool
	// IsHandedOver says that the Keeper of another process has just had the ports, and that its listeners may not be closed yet.
	IsHandedOver bool
	// AwaitTurn, unless it is nil, returns when a StandIn has closed the ports, or when ctx ends.
	AwaitTurn func(context.Context)
}

// Keeper opens and closes the node's listeners on Ollama's ports.
type Keeper struct {
	deps       Deps
	port       port
	appClients port
	serving    sync.WaitGroup

	started     time.Time
	ollama      ollamaState
	mayBeApp    bool      // about the last Ollama that was running
	nextRelease time.Time // while Ollama is missing
	hasReleased bool      // since Ollama went missing
}

// port is an address on which the node should listen.
type port struct {
	address   string
	warning   string       // is logged if the node cannot listen
	listener  net.Listener // nil while the node does not listen
	hasWarned bool
}

// New returns a Keeper for an address with port 11434.
func New(listen string, deps Deps) *Keeper {
	return &Keeper{
		deps:       deps,
		port:       port{address: listen, warning: "cannot listen on Ollama's port; trying again until that works"},
		appClients: port{address: AppClients, warning: "clients with OLLAMA_HOST=localhost:11433 bypass the cluster"},
	}
}

// Run keeps the port until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	ticker := periodic.PaceOf(ctx).NewTicker(checkInterval, idleCheckInterval)
	defer ticker.Stop()
	defer k.closePorts()

	if k.deps.AwaitTurn != nil {
		k.relieveStandIn(ctx)
	}
	k.started = time.Now()
	k.deps.Log.Info("taking over Ollama's port once Ollama runs on port 11433; clients need no API key there", "listen", k.port.address)
	for ctx.Err() == nil {
		if accepts(ctx, k.deps.Network, netx.MovedOllama) {
			k.noteOllama(ctx)
		} else if k.ollama != back {
			k.lookForOllama(ctx)
		}

		if k.ollama == unseen {
			periodic.Sleep(ctx, bootCheckInterval)
			continue
		}
		if k.ollama != back && ctx.Err() == nil {
			k.open(ctx, &k.port)
		}
		if !k.servesAppClients() {
			k.appClients.close()
		} else if ctx.Err() == nil {
			k.open(ctx, &k.appClients)
		}
		ticker.Wait(ctx)
	}
}

func (k *Keeper) servesAppClients() bool {
	if k.ollama == missing && k.deps.HasNoOtherEngine != nil {
		return !k.deps.HasNoOtherEngine()
	}
	return k.ollama != back || k.deps.KeepsAppClients
}

// relieveStandIn opens the ports that a StandIn serves. All checks come before the turn, because clients are refused from then on.
func (k *Keeper) relieveStandIn(ctx context.Context) {
	// No other program has the address of a StandIn. On port 11434, it responds only if Ollama runs at netx.MovedOllama.
	served := slices.DeleteFunc([]*port{&k.port, &k.appClients}, func(p *port) bool {
		return Identify(ctx, k.deps.Network, hostaddr.Local(p.address)) != StandIn
	})
	k.deps.AwaitTurn(ctx)
	if ctx.Err() != nil {
		return
	}

	// After an error, Run tries again.
	for _, p := range served {
		if listener, err := k.deps.Network.Listen("tcp", p.address); err == nil {
			k.serve(p, listener)
		}
	}
	if k.port.listener != nil {
		k.noteOllama(ctx)
	}
}

// noteOllama is called while Ollama is running at netx.MovedOllama.
func (k *Keeper) noteOllama(ctx context.Context) {
	if k.ollama != running {
		k.mayBeApp = k.deps.MayBeApp(ctx)
	}

	if k.ollama == back {
		k.deps.Log.Info("Ollama has moved to port 11433 again, so the node takes over port 11434")
		k.closePorts()
		k.deps.UseOllamaAt(netx.MovedOllama)
		// A request that is just connecting to Ollama's old address must not reach the node.
		periodic.Sleep(ctx, checkInterval)
	}
	k.ollama = running
}

// lookForOllama is called while Ollama is unseen or missing. It gives Ollama the chance to take its port back, and follows it there.
func (k *Keeper) lookForOllama(ctx context.Context) {
	if k.ollama == running {
		k.ollama = missing
		k.hasReleased = false
		k.nextRelease = time.Now().Add(releaseInterval)
	}
	if k.mayBeApp && !time.Now().Before(k.nextRelease) {
		k.release(ctx)
	}

	if k.port.listener == nil && Identify(ctx, k.deps.Network, netx.UsualOllama) == Ollama {
		k.deps.Log.Warn("Ollama is back on port 11434, so its clients bypass the cluster. The node uses it there; " +
			"`ollamamax doctor` says how to move it again")
		k.closePorts()
		k.ollama = back
		k.deps.UseOllamaAt(netx.UsualOllama)
	}
}

// release leaves the ports free for long enough that a desktop app tries them.
func (k *Keeper) release(ctx context.Context) {
	if !k.hasReleased {
		k.deps.Log.Info("Ollama has been missing from port 11433 for a minute; " +
			"releasing port 11434 for 3s each minute, in case it has lost its OLLAMA_HOST")
	}
	k.hasReleased = true
	k.nextRelease = time.Now().Add(releaseInterval)

	k.closePorts()
	periodic.Sleep(ctx, releaseTime)
}

// open starts to serve a port if it is free.
func (k *Keeper) open(ctx context.Context, p *port) {
	if p.listener != nil {
		return
	}

	listener, err := k.listen(ctx, p.address)
	if err != nil {
		if !p.hasWarned {
			k.deps.Log.Warn(p.warning, "err", err)
		}
		p.hasWarned = true
		return
	}

	if p.hasWarned {
		k.deps.Log.Info("the address has become available", "listen", p.address)
	}
	p.hasWarned = false
	k.serve(p, listener)
}

func (k *Keeper) serve(p *port, listener net.Listener) {
	p.listener = listener
	k.serving.Go(func() { k.deps.Serve(listener) })
}

// listen tries once, but again and again during a hand-over, because clients are refused meanwhile.
func (k *Keeper) listen(ctx context.Context, address string) (net.Listener, error) {
	for {
		listener, err := Listen(ctx, k.deps.Network, address)
		isDuringHandOver := k.deps.IsHandedOver && time.Since(k.started) < handOverTime
		if err == nil || !isDuringHandOver || !periodic.Sleep(ctx, handOverInterval) {
			return listener, err
		}
	}
}

func (k *Keeper) closePorts() {
	k.port.close()
	k.appClients.close()
	k.serving.Wait()
}

func (p *port) close() {
	if p.listener != nil {
		// Close fails only if the node's server has already closed the listener.
		_ = p.listener.Close()
		p.listener = nil
	}
}

// Listen listens on an address unless another program accepts connections there. Windows and macOS would let one program listen on
// loopback and another on all addresses, and the first would then get the other's clients.
func Listen(ctx context.Context, n netx.Network, address string) (net.Listener, error) {
	if accepts(ctx, n, hostaddr.Local(address)) {
		return nil, errors.New("another program uses " + address)
	}
	return n.Listen("tcp", address)
}
