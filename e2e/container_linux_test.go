package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// containerHost is a machine with a LAN, the bridge docker0, and a container on it. All are network namespaces of the test.
type containerHost struct {
	*home
	host, container, neighbour string // processes
}

func newContainerHost(t *testing.T) *containerHost {
	h := &containerHost{home: newHome(t, "host", "neighbour")}
	h.host, h.neighbour = h.machines["host"].pid, h.machines["neighbour"].pid
	hosts := filepath.Join(t.TempDir(), "hosts")
	if err := os.WriteFile(hosts, []byte("127.0.0.1 localhost\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	h.container = isolated(t, "container", hosts)
	h.within(h.host, "ip link add docker0 type bridge && ip address add 172.17.0.1/16 dev docker0 && ip link set docker0 up && "+
		"ip link add veth1 type veth peer name eth0 netns "+h.container+" && ip link set veth1 master docker0 up")
	h.within(h.container, "ip link set lo up && ip address add 172.17.0.2/16 dev eth0 && ip link set eth0 up")
	return h
}

// ollama runs an Ollama with a folder of its own in the network of a process. The test reaches it there too.
func (h *containerHost) ollama(program, pid, addr string) (url string) {
	dir := h.t.TempDir()
	machines.Store(addr, pid)
	h.t.Cleanup(func() { machines.Delete(addr) })
	env := []string{"HOME=" + dir, "OLLAMA_MODELS=" + dir + "/models", "OLLAMA_HOST=" + addr, "OLLAMA_NO_CLOUD=1", "HTTP_PROXY=", "http_proxy="}
	start(h.t, env, "nsenter", "-t", pid, "-n", "unshare", "-m", "sh", "-c", `mount -t tmpfs none "$HOME" && exec "$0" serve`, program)
	eventually(h.t, "Ollama answers", func() bool { return responds("http://" + addr + "/api/version") })
	return "http://" + addr
}

// member returns a node on the host.
func (h *containerHost) member(name, engine string) *member {
	m := &member{name: name, dataDir: filepath.Join(h.t.TempDir(), name), machine: h.host, args: []string{"--engine-url", engine}}
	m.api, m.p2p = freeAddr(h.t), freeAddr(h.t)
	machines.Store(m.api, h.host)
	h.t.Cleanup(func() { machines.Delete(m.api) })
	return m
}

// curl returns the status that a process's network gets for a URL, or curl's error.
func (h *containerHost) curl(pid, url string) string {
	limit := fmt.Sprint(patience.Seconds())
	text, _ := exec.Command("nsenter", "-t", pid, "-n", "curl", "-sS", "--noproxy", "*", "-m", limit, "-o", os.DevNull, "-w", "%{http_code}", url).
		CombinedOutput()
	return string(text)
}

func TestAnOllamaInAContainerGetsAndGivesModels(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	h := newContainerHost(t)
	_, port, _ := strings.Cut(freeAddr(t), ":")
	inside, outside := h.ollama(newest(t), h.container, "172.17.0.2:"+port), h.ollama(newest(t), h.host, freeAddr(t))
	create(t, inside, "inside", filepath.Join(engineDir(t), "embed.gguf"))
	create(t, outside, "outside", filepath.Join(engineDir(t), "sentence.gguf"))
	nas, pc := h.member("nas", inside), h.member("pc", outside)
	nas.start(t)
	nas.up(t)
	onHost := func(args string) string {
		t.Helper()
		text, err := h.types(h.machines["host"], fmt.Sprintf("HOME=%s %s %s --api %s", homeDir(t), binary, args, nas.url))
		if err != nil {
			t.Fatalf("%s: %v\n%s", args, err, text)
		}
		return text
	}
	pc.start(t, "--join", newToken(t, nas))
	pc.up(t)
	testCluster{nas, pc}.settled(t)

	for _, model := range []string{"outside", "inside"} {
		onHost("pull " + model + " --nodes nas,pc")
		if held := heldBy(t, nas, model); len(held) != 2 || held["nas"] != held["pc"] {
			t.Errorf("%s is held by %v", model, held)
		}
	}
	if a, b := engineOf(t, pc, "nas"), engineOf(t, pc, "pc"); !a.Contained || a.NoCopies != nil || b.Contained {
		t.Errorf("the engines are %+v and %+v", a, b)
	}

	url := "http://172.17.0.1:11437/v2/omx/" + heldBy(t, nas, "inside")["nas"] + "/manifests/omx"
	if got := h.curl(h.container, url); got != "403" {
		t.Errorf("a container without the secret gets %s", got)
	}
	h.within(h.neighbour, "ip route add 172.17.0.1 via 10.11.43.1")
	for _, url := range []string{url, "http://10.11.43.1:11437/v2/"} {
		if got := h.curl(h.neighbour, url); !strings.Contains(got, "(7)") { // no connection
			t.Errorf("the LAN gets for %s: %s", url, got)
		}
	}
}
