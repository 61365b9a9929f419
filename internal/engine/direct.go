package engine

import (
	"context"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/shirou/gopsutil/v4/net"

	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Served returns how many client requests the node has sent to the engine.
func (e *Engine) Served() int64 { return e.served.Load() }

// UsedDirectly reports whether another program than this node is connected to the engine.
func (e *Engine) UsedDirectly(ctx context.Context) (bool, error) {
	first, err := e.otherClients(ctx)
	if len(first) == 0 {
		return false, err
	}

	// A connection that this node opens during a scan seems to have no owner, so a client counts only if two scans find it.
	second, err := e.otherClients(ctx)
	return slices.ContainsFunc(first, func(port uint32) bool { return slices.Contains(second, port) }), err
}

// otherClients returns the ports from which other programs are connected to the engine.
func (e *Engine) otherClients(ctx context.Context) (ports []uint32, err error) {
	base := e.baseURL.Load()
	if base == nil {
		return nil, nil
	}

	// The engine's end of each connection shows the client's port. The ports of this process are then left out.
	all, err := net.ConnectionsWithoutUidsWithContext(ctx, "tcp")
	own := map[uint32]bool{}
	for _, c := range all {
		if int(c.Pid) == os.Getpid() {
			own[c.Laddr.Port] = true
		} else if c.Status == "ESTABLISHED" && strconv.Itoa(int(c.Laddr.Port)) == base.Port() {
			ports = append(ports, c.Raddr.Port)
		}
	}
	return slices.DeleteFunc(ports, func(port uint32) bool { return own[port] }), err
}

// MayBeLoading reports whether an Ollama that lists no loaded model may be loading one for a request that it has already got.
// Ollama starts a runner process for each load, so MayBeLoading waits for a moment and then looks for one.
func (e *Engine) MayBeLoading(ctx context.Context) bool {
	const runnerStartsWithin = time.Second
	if !periodic.Sleep(ctx, runnerStartsWithin) {
		return true
	}
	return runner.MayExist(ctx, e.listener(ctx))
}

// listener returns the id of the process that listens on the engine's port, or 0 if this user cannot see it.
func (e *Engine) listener(ctx context.Context) int32 {
	base := e.baseURL.Load()
	all, err := net.ConnectionsWithoutUidsWithContext(ctx, "tcp")
	if base == nil || err != nil {
		return 0
	}

	// The node itself may listen on the same port of another address.
	for _, c := range all {
		if c.Status == "LISTEN" && int(c.Pid) != os.Getpid() && strconv.Itoa(int(c.Laddr.Port)) == base.Port() {
			return c.Pid
		}
	}
	return 0
}
