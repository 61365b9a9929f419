package parity

import (
	"net"
	"path/filepath"
)

// port is where a command enters a machine. Its text is for the list of steps.
type port string

const (
	clusterPort port = "11435"
	takenPort   port = "11434"
	enginePort  port = "engine"  // its Ollama, past the node
	connectPort port = "connect" // port 11435, through `ollamamax connect` on a guest's laptop
)

// endpoint returns what a client on the machine talks to.
func (m *machine) endpoint(p port) *process {
	switch p {
	case takenPort:
		// The number differs, because the developer's own Ollama may listen on port 11434 of every address.
		return &process{t: m.node.t, folder: m.node.folder, url: "http://" + net.JoinHostPort(m.host(), "11504")}
	case enginePort:
		return m.engine
	default:
		return m.node.process
	}
}

// takePort makes the node run as the service does after a takeover of Ollama's port, with the record of that in a /run of its own.
// A link leads the service's secret to the folder where commands look for that of a user's node.
func (m *machine) takePort() {
	const script = `
mount -t tmpfs run /run
mkdir -p /run/ollamamax /run/ollamamax-port "$1"
ln -s "$1" /run/ollamamax/operator
printf %s "$0" >/run/ollamamax-port/port
shift
PATH= exec "$@" --service`

	secrets := filepath.Join(m.node.folder, ".ollamamax", "run")
	wrapper := []string{"/usr/bin/env", "PATH=/usr/bin:/bin", "unshare", "-m", "sh", "-ec", script, m.endpoint(takenPort).address(), secrets}
	m.node.command = append(wrapper, m.node.command...)
}
