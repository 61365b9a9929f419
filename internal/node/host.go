package node

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/machine"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/promptcache"
)

// Host is the computer on which a node runs. A test can supply a simulated one.
type Host struct {
	Network netx.Network
	Machine machine.System
	// Runner finds the process of a loaded model on a simulated computer. It may be nil.
	Runner func(model, folder string) (promptcache.Runner, error)
	// Commands returns the command lines of a simulated computer's runners. It may be nil.
	Commands func() runner.Commands
	// Wall is the clock by which the node notices a suspend, as a jump forward. nil means time.Now.
	Wall func() time.Time
	// Cards are the network cards of a simulated host, and SendWake sends its Wake-on-LAN packets.
	Cards    []cluster.NetworkCard
	SendWake func(to []cluster.NetworkCard)
	// StateFormat makes a simulated node report the format of another release to the members. 0 means cluster.StateFormat.
	StateFormat int
}

// ThisHost returns the computer on which this program runs.
func ThisHost() Host { return Host{Network: netx.System{}, Machine: machine.ThisSystem()} }

// simulated reports whether the node must leave this computer's programs, shared folders and power management alone.
func (h Host) simulated() bool { return !netx.IsSystem(h.Network) }
