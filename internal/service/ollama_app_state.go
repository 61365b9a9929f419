package service

import (
	"net/netip"

	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

// AppHost is the OLLAMA_HOST that moves Ollama's desktop app. Its server then listens on 127.0.0.1:11433, and its chat window connects to
// the node at [::1]:11433.
const AppHost = "localhost:11433"

// AppStage says how far an AppMove has come. It is recorded beside the user's OLLAMA_HOST.
type AppStage string

// The stages.
const (
	AppUnmoved AppStage = ""       // OLLAMA_HOST is the user's own, whatever its value
	AppMoving  AppStage = "moving" // a move in either direction has begun, and may have been interrupted
	AppMoved   AppStage = "moved"
)

// PortHolder is the kind of program that listens on one of Ollama's two ports.
type PortHolder int

// The kinds of holder.
const (
	HeldByNobody         PortHolder = iota
	HeldByStartingOllama            // this user's Ollama on loopback, which does not respond yet
	HeldByOllama                    // this user's Ollama on loopback
	HeldByExposedOllama             // this user's Ollama, beyond loopback
	HeldByNode
	HeldByStranger // another program, or another user's Ollama
)

// AppState is what a PC shows of Ollama's desktop app at one moment.
type AppState struct {
	Program       string // the path of this user's app, or "" if there is none
	IsRunning     bool
	RunsForOthers bool // another user's app is running

	Stage                               AppStage
	UserHost, MachineHost, TerminalHost string // the values of OLLAMA_HOST

	Usual, Moved PortHolder // of the ports 11434 and 11433
}

// OwnsHost reports whether an AppMove has begun, and the user has not given OLLAMA_HOST another value since.
func (s AppState) OwnsHost() bool {
	return s.Stage != AppUnmoved && (s.UserHost == AppHost || s.UserHost == "")
}

// HasOurHost reports whether the user's OLLAMA_HOST is the one that an AppMove has set.
func (s AppState) HasOurHost() bool { return s.Stage != AppUnmoved && s.UserHost == AppHost }

// hasServer reports whether a program other than the node listens on one of Ollama's ports.
func (s AppState) hasServer() bool {
	return s.Moved != HeldByNobody || (s.Usual != HeldByNobody && s.Usual != HeldByNode)
}

// AppObstacle is the reason why the user has to move Ollama by hand.
type AppObstacle string

// ErrNoApp is the obstacle of a user who runs Ollama in another way, or not at all.
const ErrNoApp AppObstacle = "the Ollama app is not installed for this user"

func (o AppObstacle) Error() string { return string(o) }

// Obstacle returns an AppObstacle unless an AppMove may take the port.
func (s AppState) Obstacle() error {
	hasOwnOllama := s.Usual == HeldByOllama || s.Usual == HeldByStartingOllama
	isMovedByUs := s.OwnsHost() && s.Moved != HeldByStranger

	switch {
	case s.Program == "":
		return ErrNoApp
	case s.UserHost != "" && !s.HasOurHost():
		return AppObstacle("OLLAMA_HOST is already set for your account")
	case s.MachineHost != "":
		return AppObstacle("OLLAMA_HOST is already set for all users of this PC")
	case s.TerminalHost != "" && !s.OwnsHost():
		return AppObstacle("OLLAMA_HOST is already set in this terminal")
	case s.Usual == HeldByExposedOllama:
		return AppObstacle("your Ollama is exposed on the network, and other machines would lose it")
	case s.RunsForOthers:
		return AppObstacle("another user of this PC, or an administrator, runs the Ollama app, which needs that port")
	case s.Usual == HeldByStranger:
		return AppObstacle("another program, or another user's Ollama, listens on that port")
	case hasOwnOllama && !s.IsRunning:
		return AppObstacle("your Ollama was not started by the Ollama app")
	case s.Moved != HeldByNobody && !isMovedByUs:
		return AppObstacle("a program already listens on port 11433")
	}
	return nil
}

// appSocket is a listening TCP socket.
type appSocket struct {
	address     netip.AddrPort
	isOwnOllama bool // it belongs to an ollama.exe of this user
}

// holderOf says who holds a port. responder is the program that responds there on 127.0.0.1.
func holderOf(port uint16, sockets []appSocket, responder portkeeper.Program) PortHolder {
	hasOwnOllama := false
	hasOther := responder != portkeeper.Nothing
	for _, socket := range sockets {
		if socket.address.Port() != port {
			continue
		}
		if socket.isOwnOllama && !socket.address.Addr().IsLoopback() {
			return HeldByExposedOllama
		}

		// On port 11433, the node itself listens at ::1.
		hasOwnOllama = hasOwnOllama || socket.isOwnOllama
		hasOther = hasOther || socket.address.Addr() != netip.IPv6Loopback()
	}

	switch {
	case responder == portkeeper.Node || responder == portkeeper.StandIn:
		return HeldByNode
	case hasOwnOllama && responder == portkeeper.Ollama:
		return HeldByOllama
	case hasOwnOllama:
		return HeldByStartingOllama
	case hasOther:
		return HeldByStranger
	}
	return HeldByNobody
}
