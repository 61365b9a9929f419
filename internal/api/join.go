package api

import (
	"fmt"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// anyProgram is OllamaMax in a shell of Linux or macOS: from a package, or just unpacked.
const anyProgram = `"$(command -v ollamamax || echo ./ollamamax)"`

// JoinListen returns the --listen option that exposes a new node as the entry node is, with a space before it. It returns "" if the entry
// node is nil or not exposed.
func JoinListen(asked *cluster.Node) string {
	const ollamaPort, usualPort = 11434, 11435
	addr, exposed := asked.OnNetwork()
	if !exposed {
		return ""
	}
	port := addr.Port()
	if port == ollamaPort { // the entry node has taken it over, but the new machine's Ollama still has it
		port = usualPort
	}
	return fmt.Sprintf(" --listen :%d", port)
}

// ServeCommand returns what a user types on a new machine with Linux or macOS to join without a service.
func ServeCommand(token string, asked *cluster.Node) string {
	return anyProgram + " serve --join " + token + JoinListen(asked)
}

// JoinCommands returns what a user types on a new machine to join: in a shell of Linux or macOS, and in an administrator's PowerShell.
//
// The token is never an argument of a program: all users of a machine can read those.
func JoinCommands(token string, asked *cluster.Node) (unix, windows string) {
	listen := JoinListen(asked)
	windows = "echo " + token + ` | .\ollamamax.exe install --join -` + listen
	return "echo " + token + " | sudo " + anyProgram + " install --join -" + listen, windows
}
