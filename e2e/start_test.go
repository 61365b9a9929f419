package e2e

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// home is some machines on a network of their own. Each has its own host name, address, home folder and Ollama.
type home struct {
	t        *testing.T
	network  string // the process that holds the switch
	machines map[string]*machine
}

type machine struct {
	name, home string
	pid        string // of a process in the machine
	env        []string
	serves     *program // its `ollamamax serve`
}

func newHome(t *testing.T, names ...string) *home {
	t.Helper()
	needsRoot(t)
	h := &home{t: t, machines: map[string]*machine{}}
	hosts := "127.0.0.1 localhost\n"
	for i, name := range names {
		hosts += fmt.Sprintf("10.11.43.%d %s\n", i+1, name)
	}
	file := filepath.Join(t.TempDir(), "hosts")
	if err := os.WriteFile(file, []byte(hosts), 0o644); err != nil {
		t.Fatal(err)
	}
	h.network = isolated(t, "switch", file)
	h.within(h.network, "ip link add switch type bridge && ip link set switch up")
	for i, name := range names {
		m := &machine{name: name, home: t.TempDir(), pid: isolated(t, name, file)}
		m.env = []string{"HOME=" + m.home, "OLLAMA_NO_CLOUD=1", "PATH=" + filepath.Dir(binary) + ":" + filepath.Join(engineDir(t), "bin") + ":" + os.Getenv("PATH")}
		h.machines[name] = m
		if err := os.WriteFile(filepath.Join(m.home, ".curlrc"), []byte("silent\n"), 0o644); err != nil { // as on a terminal
			t.Fatal(err)
		}
		h.connect(name, m.pid, i+1)
	}

	// A link gets its IPv6 address a second or two after it is up. Chromium takes that for a change of network, and aborts its requests.
	for _, m := range h.machines {
		eventually(t, m.name+" has all its addresses", func() bool {
			addresses := outputOf(t, "nsenter", "-t", m.pid, "-n", "ip", "address", "show", "dev", "eth0")
			return strings.Contains(addresses, "state UP") && !strings.Contains(addresses, "tentative")
		})
	}
	return h
}

// connect gives the machine of a process the address 10.11.43.NUMBER on the home's network.
func (h *home) connect(name, pid string, number int) {
	h.t.Helper()
	h.within(h.network, fmt.Sprintf("ip link del dev %[1]s 2>/dev/null; ip link add name %[1]s type veth peer name eth0 netns %[2]s && ip link set dev %[1]s master switch up", name, pid))
	for _, command := range []string{"link set lo up", fmt.Sprintf("address add 10.11.43.%d/24 dev eth0", number), "link set eth0 up", "route add default dev eth0"} {
		if text, err := exec.Command("nsenter", append([]string{"-t", pid, "-n", "ip"}, strings.Fields(command)...)...).CombinedOutput(); err != nil {
			h.t.Fatalf("%s: %v\n%s", command, err, text)
		}
	}
}

// isolated starts a process with a network and a host name of its own, and returns its id.
func isolated(t *testing.T, name, hosts string) string {
	t.Helper()
	p := start(t, nil, "unshare", "-n", "-u", "-m", "sh", "-c", `hostname "$0" && mount --bind "$1" /etc/hosts && echo ready && exec sleep infinity`, name, hosts)
	eventually(t, name+" is there", func() bool { return strings.Contains(p.output.String(), "ready") })
	return strconv.Itoa(p.Process.Pid)
}

func enter(pid string, command string) []string {
	return []string{"-t", pid, "-n", "-u", "-m", "sh", "-c", command}
}

func (h *home) within(pid, command string) {
	h.t.Helper()
	if text, err := exec.Command("nsenter", enter(pid, command)...).CombinedOutput(); err != nil {
		h.t.Fatalf("%s: %v\n%s", command, err, text)
	}
}

// background runs a command on a machine.
func (h *home) background(m *machine, command string) *program {
	h.t.Helper()
	return start(h.t, m.env, "nsenter", enter(m.pid, "cd ~ && exec "+command)...)
}

// types runs a command on a machine as a user would type it, and returns what it wrote.
func (h *home) types(m *machine, command string) (string, error) {
	h.t.Helper()
	if name, value, is := strings.Cut(strings.TrimPrefix(command, "export "), "="); is && strings.HasPrefix(command, "export ") {
		m.env = append(m.env, name+"="+value)
		return "", nil
	}
	if strings.HasPrefix(command, "ollamamax serve") {
		if m.serves != nil {
			m.serves.stop(h.t)
		}
		m.serves = h.background(m, command)
		eventually(h.t, m.name+" serves", func() bool {
			_, err := h.types(m, "curl -sf http://127.0.0.1:11435/readyz")
			return err == nil
		})
		return "", nil
	}
	cmd := exec.CommandContext(h.t.Context(), "nsenter", enter(m.pid, "cd ~; "+command)...)
	cmd.Env = append(os.Environ(), m.env...)
	text, err := cmd.CombinedOutput()
	return string(text), err
}

// ownOllama runs a real Ollama on a machine and makes a model, unless the name is "".
func (h *home) ownOllama(m *machine, model, modelfile string) {
	h.t.Helper()
	h.background(m, "env OLLAMA_FLASH_ATTENTION=0 LLAMA_ARG_FLASH_ATTN=off ollama serve") // see exact
	eventually(h.t, "the Ollama of "+m.name+" answers", func() bool { _, err := h.types(m, "ollama list"); return err == nil })
	if model == "" {
		return
	}
	if err := os.WriteFile(filepath.Join(m.home, "Modelfile"), []byte(modelfile), 0o644); err != nil {
		h.t.Fatal(err)
	}
	if text, err := h.types(m, "ollama create "+model); err != nil {
		h.t.Fatalf("%v\n%s", err, text)
	}
}

// storyModel returns a GGUF file with a slow model, so that a machine can be unplugged while it writes.
func storyModel(t *testing.T) string {
	t.Helper()
	return testModel(t, "-model", "noise", "-layers", "8", "-width", "512")
}

func testModel(t *testing.T, flags ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "model.gguf")
	if text, err := exec.Command(modelsBinary, append([]string{"-o", file}, flags...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return file
}

// accepts accepts an invitation on a machine as its page does, and returns the new key.
func (h *home) accepts(m *machine, link string) string {
	h.t.Helper()
	at, code, _ := strings.Cut(link, "/ui/invite#")
	key := "omx_" + strings.ToLower(rand.Text())
	text, err := h.types(m, fmt.Sprintf(`curl -sf %s/api/v1/invitations/accept -H "Content-Type: application/json" -d '{"invitation":%q,"key":%q}'`, at, code, key))
	if err != nil {
		h.t.Fatalf("%v\n%s", err, text)
	}
	return key
}

// acceptsInBrowser opens an invitation in a real browser, if there is one, and returns the key that the web UI shows.
func (h *home) acceptsInBrowser(m *machine, link string) string {
	h.t.Helper()
	chromium, npm := browser(h.t), newNPMClients(h.t)
	text, err := h.types(m, fmt.Sprintf("cd %s && LINK='%s' BROWSER=%s node invite.mjs", npm.dir, link, chromium))
	if err != nil {
		h.t.Fatalf("%v\n%s", err, text)
	}
	return strings.TrimSpace(text)
}

// losesTheGeneratingNode runs a command with a long response, and unplugs the machine that generates the response. It returns the output.
func (h *home) losesTheGeneratingNode(m *machine, command string) string {
	h.t.Helper()
	entry := h.machines["mini"]
	whole, err := h.types(m, command)
	if err != nil {
		h.t.Fatal(whole, err)
	}
	response := h.background(m, command)
	writer := ""
	eventually(h.t, "a part of the answer is there", func() bool {
		select {
		case <-response.exited: // it takes less than a second, and may have ended between two looks
			if response.err != nil {
				h.t.Fatal(response.output, response.err)
			}
			response = h.background(m, command)
		default:
		}
		text, _ := h.types(entry, "ollamamax requests --json")
		request := gjson.Get(text, "requests.0")
		writer = request.Get("node").String()
		return request.Get("pieces").Int() > 20
	})
	h.within(h.network, "ip link set "+writer+" down")
	h.t.Logf("%s is unplugged", writer)
	at := time.Now()
	<-response.exited
	eventually(h.t, "the end of the answer has been read", func() bool { // the process may have ended before
		text := response.output.String()
		return strings.Contains(text, `"done":true`) || strings.Contains(text, `"error"`)
	})
	if got := said(response.output.String()); response.err != nil || got != said(whole) {
		h.t.Errorf("%v\n%s\nwithout a loss:\n%s", response.err, got, said(whole))
	}
	h.t.Logf("the answer ended %.1f s later, whole", time.Since(at).Seconds())
	h.within(h.network, "ip link set "+writer+" up")
	eventually(h.t, writer+" is back", func() bool {
		text, _ := h.types(entry, "ollamamax status --json")
		return gjson.Get(text, `nodes.#(name=="`+writer+`").condition`).String() == "alive"
	})
	h.t.Logf("%s is back after %.1f s", writer, time.Since(at).Seconds())
	return response.output.String()
}

// said returns the text of a streamed response of /api/generate.
func said(stream string) (text string) {
	for line := range strings.Lines(stream) {
		text += gjson.Get(line, "response").String()
	}
	return text
}

// TestAPhoneNeedsAnInvitationAndNothingElse uses a phone that does not know which machines are up.
func TestAPhoneNeedsAnInvitationAndNothingElse(t *testing.T) {
	testenv.Tier(t, "browser", "ci", "figures")
	besideOthers(t)
	h := newHome(t, "studio", "tower", "phone")
	studio, tower, phone := h.machines["studio"], h.machines["tower"], h.machines["phone"]
	for _, m := range []*machine{studio, tower} {
		h.background(m, fmt.Sprintf("%s -listen 127.0.0.1:11434 -model m", fakeBinary))
	}
	if text, err := h.types(studio, "ollamamax serve --listen :11435"); err != nil {
		t.Fatal(text, err)
	}
	token, err := h.types(studio, "ollamamax token create")
	if err != nil {
		t.Fatal(token, err)
	}
	if text, err := h.types(tower, "ollamamax serve --listen :11435 --join "+strings.TrimSpace(token)); err != nil {
		t.Fatal(text, err)
	}
	link, err := h.types(studio, "ollamamax invite phone")
	if err != nil {
		t.Fatal(link, err)
	}
	key, npm := h.acceptsInBrowser(phone, strings.TrimSpace(link)), newNPMClients(t)
	asks := func(first string) (string, error) {
		text, err := h.types(phone, fmt.Sprintf("KEY=%s MODEL=m FIRST=%s node %s/phone.mjs", key, first, npm.dir))
		return strings.TrimSpace(text), err
	}
	eventually(t, "the phone finds both machines", func() bool {
		text, err := asks("10.11.43.1")
		return err == nil && strings.HasPrefix(text, "10.11.43.1 ") && strings.HasSuffix(text, " 2")
	})
	if text, err := h.types(tower, "ollamamax dns"); err != nil || !strings.Contains(text, "10.11.43.1") || !strings.Contains(text, "10.11.43.2") {
		t.Errorf("dns: %s %v", text, err)
	}

	h.within(h.network, "ip link set studio down")
	at := time.Now()
	reaches := fmt.Sprintf("KEY=%s FIRST=10.11.43.1 node %s/phone.mjs", key, npm.dir)
	if text, err := h.types(phone, reaches); err != nil || !strings.HasPrefix(text, "10.11.43.2 ") {
		t.Errorf("%.1f s after studio is unplugged the phone has %s %v", time.Since(at).Seconds(), text, err)
	}
	checkFigure(t, "reaching the cluster", time.Since(at), 5*time.Second)
	t.Logf("%.1f s after studio is unplugged the phone reaches the cluster", time.Since(at).Seconds())
	text, err := asks("10.11.43.1") // the cluster may have to notice first that studio does not generate the response
	if err != nil {
		t.Errorf("%.1f s after studio is unplugged: %s %v", time.Since(at).Seconds(), text, err)
	}
	checkFigure(t, "the first response", time.Since(at), 20*time.Second)
	t.Logf("%.1f s after studio is unplugged it has an answer: %s", time.Since(at).Seconds(), text)
	answered := time.Now()
	eventually(t, "studio's address is withdrawn", func() bool {
		text, err := asks("")
		return err == nil && text == "10.11.43.2 tower 1"
	})
	checkFigure(t, "withdrawing the address", time.Since(answered), 20*time.Second)

	// Without a key, every request is refused.
	for _, path := range []string{"/api/tags", "/api/v1/nodes", "/metrics", "/api/v1/keys"} {
		if text, err := h.types(phone, "curl -s -o /dev/null -w '%{http_code}' http://tower:11435"+path); err != nil || text != "401" {
			t.Errorf("%s without a key: %s %v", path, text, err)
		}
	}
}
