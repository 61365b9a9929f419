package api

import (
	"fmt"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// anyProgram is OllamaMax in a shell of Linux or macOS: from a package, or just unpacked.
const anyProgram = `"$(command -v ollamamax || echo ./ollamamax)"`

// ServeCommand returns what a person types on a new machine with Linux or macOS to join without a service.
func ServeCommand(token string) string { return anyProgram + " serve --join " + token }

// JoinCommands returns what a person types on a new machine: in a shell of Linux or macOS, and in an administrator's PowerShell. If the network
// can reach the API of the asked node, the new node opens its API too.
//
// The token is never an argument of a program: all users of a machine can read those.
func JoinCommands(token string, asked *cluster.Node) (unix, windows string) {
	listen := ""
	if addr, open := asked.OnNetwork(); open {
		listen = fmt.Sprintf(" --listen :%d", addr.Port())
	}
	windows = "echo " + token + ` | .\ollamamax.exe install --join -` + listen
	return "echo " + token + " | sudo " + anyProgram + " install --join -" + listen, windows
}
