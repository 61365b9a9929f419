package api

import (
	"strconv"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// anyProgram finds OllamaMax in a shell of Linux or macOS, whether it was installed from a package or just unpacked.
const anyProgram = `"$(command -v ollamamax || echo ./ollamamax)"`

// JoinListen returns the --listen option that exposes a new node as the entry node is, with a space before it. It returns "" if the entry
// node is nil or not exposed.
func JoinListen(entryNode *cluster.Node) string {
	const usualPort = "11435"

	addr, exposed := entryNode.OnNetwork()
	if !exposed {
		return ""
	}

	// The entry node may have taken over Ollama's port, but on the new machine Ollama still has it.
	port := strconv.Itoa(int(addr.Port()))
	if port == netx.OllamaPort {
		port = usualPort
	}
	return " --listen :" + port
}

// ServeCommand returns what a user types on a new machine with Linux or macOS to join without a service.
func ServeCommand(token string, entryNode *cluster.Node) string {
	return anyProgram + " serve --join " + token + JoinListen(entryNode)
}

// JoinCommands returns what a user types on a new machine to join: in a shell of Linux or macOS, and in PowerShell.
// The window of a double click on Windows accepts both.
//
// The token is never an argument of a program: all users of a machine can read those.
func JoinCommands(token string, entryNode *cluster.Node) (unix, windows string) {
	listen := JoinListen(entryNode)
	unix = "echo " + token + " | sudo " + anyProgram + " install --join -" + listen
	windows = "echo " + token + ` | .\ollamamax.exe install --join -` + listen
	return unix, windows
}
