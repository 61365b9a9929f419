package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// room is where the stored clusters of releases run. It has a network and a host name of its own, and shows its folder as /mnt. So the
// nodes always have the same addresses and paths, and store nothing about the machine that runs the test.
type room struct {
	t       *testing.T
	pid     string
	dir     string // is /mnt inside
	running []*program
}

// roomPorts has the API port of each node. The next port is for its peers.
var roomPorts = map[string]int{"studio": 11435, "tower": 11445, "mini": 11455, "gone": 11465}

// roomNodes are the members of a stored cluster.
var roomNodes = []string{"studio", "tower", "mini"}

func roomAPI(name string) string { return fmt.Sprint("127.0.0.1:", roomPorts[name]) }

// newRoom returns an empty room with a registry at 127.0.0.1:5000.
func newRoom(t *testing.T, registry http.Handler) *room {
	t.Helper()
	needsRoot(t)
	r := &room{t: t, dir: t.TempDir(), pid: isolated(t, "studio", "/etc/hosts")}
	r.must("sh", "-c", `ip link set lo up && mount --bind "$0" /mnt`, r.dir)
	server := &http.Server{Handler: registry}
	go server.Serve(listenIn(t, r.pid, "127.0.0.1:5000"))
	t.Cleanup(func() { server.Close() })
	return r
}

// inside returns the arguments of nsenter for a command in the room.
func (r *room) inside(command ...string) []string {
	return slices.Concat([]string{"-t", r.pid, "-n", "-u", "-m", "env", "-i", "HOME=/mnt/home", "PATH=" + os.Getenv("PATH")}, command)
}

// try returns the standard output of a command.
func (r *room) try(command ...string) (string, error) {
	cmd := exec.Command("nsenter", r.inside(command...)...)
	var problems strings.Builder
	cmd.Stderr = &problems
	text, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", strings.Join(command, " "), err, text, &problems)
	}
	return string(text), err
}

func (r *room) must(command ...string) string {
	r.t.Helper()
	text, err := r.try(command...)
	if err != nil {
		r.t.Fatal(err)
	}
	return text
}

// roomCommand returns the command that sends a line such as "key list" to a node.
func roomCommand(node, line string) []string {
	return slices.Concat([]string{binary}, strings.Fields(line), []string{"--api", "http://" + roomAPI(node)})
}

// at types a command on a node, and returns its output.
func (r *room) at(node, line string) string {
	r.t.Helper()
	return r.must(roomCommand(node, line)...)
}

// start starts a node, which keeps its data and the models of its fake engine in /mnt/NAME.
func (r *room) start(name string, more ...string) {
	tcp, quic := testenv.PeerAddrs(loopback(roomPorts[name] + 1))
	command := []string{
		"FAKEENGINE_ARGS=-folder /mnt/" + name + "/models", binary, "serve", "--config", "/mnt/settings.yaml",
		"--name", name, "--data-dir", "/mnt/" + name, "--engine-command", fakeBinary,
		"--listen", roomAPI(name), "--p2p-listen", tcp, "--p2p-listen", quic,
	}
	r.running = append(r.running, start(r.t, nil, "nsenter", r.inside(append(command, more...)...)...))
}

// stop stops all nodes.
func (r *room) stop() {
	for _, p := range slices.Backward(r.running) {
		p.stop(r.t)
	}
	r.running = nil
}

// shows returns a part of what a command prints with --json, or nothing if the command fails.
func (r *room) shows(node, command, part string) gjson.Result {
	text, _ := r.try(roomCommand(node, command+" --json")...)
	return gjson.Get(text, part)
}

// until waits for a condition. It looks rarely, because each look starts a process.
func (r *room) until(what string, ok func() bool) {
	r.t.Helper()
	eventually(r.t, what, func() bool {
		if ok() {
			return true
		}
		time.Sleep(300 * time.Millisecond)
		return false
	})
}

// settled waits until each of the nodes has a leader, and sees the engines of all of them.
func (r *room) settled(nodes ...string) {
	r.t.Helper()
	for _, name := range nodes {
		r.until(name+" sees the whole cluster", func() bool {
			s := r.shows(name, "status", "@this")
			ready := s.Get(`nodes.#(condition=="alive")#|#(engine.condition=="ready")#`).Array()
			return s.Get("quorum").Bool() && len(ready) == len(nodes)
		})
	}
}

// holds reports whether the engine of a node has a model.
func (r *room) holds(node, model string) bool {
	found, _ := filepath.Glob(filepath.Join(r.dir, node, "models/manifests/*/library", model, "latest")) // the pattern is well-formed
	return len(found) > 0
}
