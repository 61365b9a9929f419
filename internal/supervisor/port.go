package supervisor

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/portproxy"
)

// stopGrace is how long a stopping parent waits for the responses that it passes on. It equals the default of node.stop_grace.
const stopGrace = 2 * time.Minute

// port serves Ollama's port whenever no other process holds portLock.
//
// It also serves portkeeper.AppClients. Those clients would find Ollama by themselves, but then keep their connections to it, and go on
// bypassing a node that is back.
type port struct {
	log     *slog.Logger
	locks   locks
	network netx.Network
	proxy   *portproxy.StandIn

	address string
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func newPort(ctx context.Context, log *slog.Logger, l locks, n netx.Network) *port {
	return &port{log: log, locks: l, network: n, proxy: portproxy.NewStandIn(ctx, log, n), cancel: func() {}}
}

// standBy sets the address to serve, or "" for none. The port outlives ctx, because it stays open while the node finishes its responses.
func (p *port) standBy(ctx context.Context, address string) {
	if address == p.address {
		return
	}
	p.cancel()
	p.running.Wait()
	p.address = address
	if address == "" {
		return
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	p.cancel = cancel
	p.running.Go(func() {
		for ctx.Err() == nil {
			p.takeTurn(ctx, address)
			// The pause leaves the lock to the node that has asked for it.
			periodic.Sleep(ctx, askInterval)
		}
	})
}

// takeTurn waits until the node does not hold the port, and serves it until a node asks for it.
func (p *port) takeTurn(ctx context.Context, address string) {
	held, err := p.locks.acquire(ctx, portLock)
	if err != nil {
		if ctx.Err() == nil {
			p.log.Error("cannot serve Ollama's port while the node is down", "err", err)
			periodic.Sleep(ctx, longestPause)
		}
		return
	}
	defer held.release()

	ctx, cancel := untilEither(ctx, held.wanted)
	defer cancel()
	ollama := netx.MovedOllama
	portkeeper.New(address, portkeeper.Deps{
		Log:     p.log,
		Network: p.network,
		Serve: func(l net.Listener) {
			p.log.Info("passing requests straight to Ollama until the node serves this address", "listen", l.Addr().String())
			p.proxy.Serve(l, ollama)
		},
		UseOllamaAt:      func(address string) { ollama = address },
		KeepsAppClients:  true,
		HasNoOtherEngine: func() bool { return true },
		MayBeApp:         func(context.Context) bool { return true },
		IsHandedOver:     true,
	}).Run(ctx)
}

// close closes the port, and waits for the running responses.
func (p *port) close(ctx context.Context) {
	p.standBy(ctx, "")

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
	defer cancel()
	p.proxy.Shutdown(ctx)
}
