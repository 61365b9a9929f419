//go:build unix

package setup

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"syscall"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

// program is what listens at an address of a fakePC.
type program string

const (
	nobody         program = "nobody"
	startingOllama program = "a starting Ollama"
	readyOllama    program = "Ollama"
	ourNode        program = "OllamaMax"
	standIn        program = "a stand-in" // systemd's proxy or a per-user node's parent, which passes requests to Ollama
)

func (pc *fakePC) programAt(address string) program {
	pc.settle()
	isUsual := address == netx.UsualOllama

	for _, s := range pc.services() {
		p := s.process
		hasStarted := s.isRunning() && time.Since(p.started) >= fakeStartTime
		if hasStarted && (p.listen == address || isUsual && (p.hasPort || pc.hasProxy)) {
			return ourNode
		}
		// A starting node asks its parent for the port, and needs a moment to open it.
		if !hasStarted && isUsual && s.IsPerUser() && p.takesPort && pc.ollamaAt == netx.MovedOllama {
			return standIn
		}
	}

	switch {
	case isUsual && pc.hasProxy:
		return standIn
	case address != pc.ollamaAt:
		return nobody
	case time.Now().Before(pc.ollamaReady):
		return startingOllama
	}
	return readyOllama
}

// isUsed reports whether a new process could not listen at an address.
func (pc *fakePC) isUsed(address string) bool {
	holds := func(s *fakeService) bool {
		return (s.process.listen == address || s.process.hasPort && address == netx.UsualOllama)
	}
	return address == pc.ollamaAt || pc.hasProxy && address == netx.UsualOllama || slices.ContainsFunc(pc.services(), holds)
}

// portLeadsTo says who serves the requests of Ollama's clients at port 11434. A node does so only if its Ollama is running.
func (pc *fakePC) portLeadsTo() program {
	switch found := pc.programAt(netx.UsualOllama); {
	case found == startingOllama:
		// An Ollama accepts connections while it starts, and then responds.
		return readyOllama
	case found != readyOllama && pc.ollama != noOllama && pc.ollamaAt != netx.MovedOllama:
		return nobody
	default:
		return found
	}
}

// fakeNetwork is the loopback of a fakePC.
type fakeNetwork struct {
	netx.Network
	pc *fakePC
}

func (n fakeNetwork) Listen(_, address string) (net.Listener, error) {
	if n.pc.isUsed(address) {
		return nil, syscall.EADDRINUSE
	}
	addr, err := net.ResolveTCPAddr("tcp", address)
	return unusedListener{addr: addr}, err
}

// unusedListener is for commands that only test whether an address is free.
type unusedListener struct {
	net.Listener
	addr net.Addr
}

func (l unusedListener) Addr() net.Addr { return l.addr }
func (unusedListener) Close() error     { return nil }

// Dial returns a connection for one request.
func (n fakeNetwork) Dial(_ context.Context, _, address string) (net.Conn, error) {
	found := n.pc.programAt(address)
	if found == nobody {
		return nil, syscall.ECONNREFUSED
	}

	status := api.Status{Self: "1", Leader: "1", Nodes: []*cluster.Node{{ID: "1", Name: "pc", Version: "1.0.0", Engine: n.pc.engine}}}
	if n.pc.hasPeer {
		status.Nodes = append(status.Nodes, &cluster.Node{ID: "2", Version: "1.0.0"})
	}
	client, server := net.Pipe()
	go respond(server, found, status)
	return client, nil
}

func respond(conn net.Conn, as program, status api.Status) {
	defer conn.Close()
	request, err := http.ReadRequest(bufio.NewReaderSize(conn, 512))
	if err != nil || as == startingOllama {
		return
	}

	body := []byte(`{"version":"0.41.2"}`)
	if as == ourNode && request.URL.Path == "/api/v1/cluster/status" {
		body, _ = json.Marshal(status)
	}
	header := map[program]string{ourNode: "X-Ollamamax-Node: pc\r\n", standIn: portkeeper.StandInHeader + ": 1\r\n"}[as]
	fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nConnection: close\r\n%sContent-Length: %d\r\n\r\n%s", header, len(body), body)
}
