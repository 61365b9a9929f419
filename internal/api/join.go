package api

import (
	"fmt"
	"regexp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// installScript downloads and installs the newest release.
const installScript = "https://github.com/ollamamax/ollamamax/releases/latest/download/install.sh"

// released matches the versions that installScript can install.
var released = regexp.MustCompile(`^v\d+(\.\d+)*$`)

// JoinCommands returns what a person types on a new machine: in a shell of Linux or macOS, and in an administrator's PowerShell. If the network
// can reach the API of the asked node, the new node opens its API too.
//
// The token is never an argument of a program: all users of a machine can read those.
func JoinCommands(version, token string, asked *cluster.Node) (unix, windows string) {
	listen := ""
	if addr, open := asked.OnNetwork(); open {
		listen = fmt.Sprintf(" --listen :%d", addr.Port())
	}
	windows = "echo " + token + ` | .\ollamamax.exe install --join -` + listen
	if released.MatchString(version) {
		return "curl -fsSL " + installScript + " | OLLAMAMAX_JOIN=" + token + " sh -s --" + listen, windows
	}
	const program = `"$(command -v ollamamax || echo ./ollamamax)"` // from a package, or just unpacked
	return "echo " + token + " | sudo " + program + " install --join -" + listen, windows
}
