//go:build linux

package windows

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/portproxy"
)

const (
	parentProgram = localAppData + `\Programs\OllamaMax\ollamamax.exe`
	parentConfig  = profile + `\.ollamamax\config.yaml`
	parentLog     = profile + `\.ollamamax\diagnostics\log.jsonl`
)

// parentPC is a PC whose per-user node has taken over port 11434.
type parentPC struct{ *windowsPC }

func (pc parentPC) install(t *testing.T) {
	t.Helper()
	pc.await(t, "http://"+netx.MovedOllama+"/api/version")
	pc.ollamamax(t, "install", "--take-port").succeeded(t)
	pc.awaitServer(t, "node")
}

// servedBy says who responds on port 11434: "node", "parent" or "nobody".
func (pc parentPC) servedBy(client *http.Client) string {
	response, err := client.Get(ollamaURL + "/api/version")
	if err != nil {
		return "nobody"
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)

	if response.Header.Get(portproxy.BypassHeader) != "" {
		return "parent"
	}
	return "node"
}

func (pc parentPC) awaitServer(t *testing.T, who string) {
	t.Helper()
	eventually(t, "the "+who+" serves port 11434", func() bool { return pc.servedBy(pc.client) == who })
}

// running returns our processes with a subcommand.
func (pc parentPC) running(t *testing.T, subcommand string) []process {
	t.Helper()
	isOther := func(p process) bool { return !strings.Contains(p.CommandLine, " "+subcommand) }
	return slices.DeleteFunc(pc.processes(t, "ollamamax.exe"), isOther)
}

func (pc parentPC) only(t *testing.T, subcommand string) process {
	t.Helper()
	found := pc.running(t, subcommand)
	if len(found) != 1 || found[0].IsElevated {
		t.Fatalf("got %+v, want one unelevated process of %q", found, subcommand)
	}
	return found[0]
}

// breakConfig adds a mistake to the configuration file.
func (pc parentPC) breakConfig(t *testing.T) (correct func()) {
	text := pc.read(t, parentConfig)
	pc.write(t, parentConfig, "api: [\n")
	return func() { pc.write(t, parentConfig, text) }
}

// measureRefusals connects to port 11434 every 2 ms while do runs, and logs each period in which that is refused. On a busy machine the
// periods have no bound, so the simulated PC of package supervisor checks their length.
func (pc parentPC) measureRefusals(t *testing.T, what string, do func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var periods []time.Duration
	var watching sync.WaitGroup
	watching.Go(func() {
		_ = pc.inside(func() error {
			var since time.Time
			for ; ctx.Err() == nil || (!since.IsZero() && time.Since(since) < time.Second); time.Sleep(2 * time.Millisecond) {
				conn, err := net.Dial("tcp", netx.UsualOllama)
				if err != nil && since.IsZero() {
					since = time.Now()
				}
				if err != nil {
					continue
				}
				conn.Close()
				if !since.IsZero() {
					periods = append(periods, time.Since(since).Round(time.Millisecond))
				}
				since = time.Time{}
			}
			return nil
		})
	})

	do()
	cancel()
	watching.Wait()
	t.Logf("%s: port 11434 refused connections for %v", what, periods)
}

func TestTheParentServesThePortWhileTheNodeIsDown(t *testing.T) {
	pc := parentPC{newPC(t)}
	pc.run(t, "reg", "add", `HKCU\Environment`, "/v", "OLLAMA_HOST", "/d", "localhost:11433", "/f").succeeded(t)
	pc.login(t)
	pc.install(t)
	pc.create(t, "http://"+netx.MovedOllama, "mine", enginePart("sentence.gguf"))

	// A killed node comes back by itself.
	for range 3 {
		node := pc.only(t, "serve")
		pc.measureRefusals(t, "a kill and the hand-back", func() {
			pc.kill(t, node)
			eventually(t, "a new node runs", func() bool {
				found := pc.running(t, "serve")
				return len(found) == 1 && found[0].ID != node.ID
			})
			pc.awaitServer(t, "node")
		})
	}

	// After a reboot with a broken configuration, the port works, and has Ollama's guards.
	correct := pc.breakConfig(t)
	pc.reboot(t)
	pc.awaitServer(t, "parent")
	if got := pc.generate(ollamaURL, "mine"); got.status != http.StatusOK {
		t.Errorf("got %+v, want a response from Ollama", got)
	}
	pc.run(t, ollamaExe, "list").succeeded(t, "mine")
	for _, header := range []string{"Host", "Origin"} {
		request, _ := http.NewRequest(http.MethodGet, ollamaURL+"/api/tags", nil)
		if header == "Host" {
			request.Host = "site.example"
		} else {
			request.Header.Set(header, "https://site.example")
		}
		response, err := pc.client.Do(request)
		check(t, err)
		response.Body.Close()
		if response.StatusCode != http.StatusForbidden {
			t.Errorf("a foreign %s: got status %d, want 403", header, response.StatusCode)
		}
	}

	// The commands lead to the reason, and the correction is enough.
	eventually(t, "the parent has logged the node's end", func() bool { return strings.Contains(pc.read(t, parentLog), "config.yaml") })
	pc.ollamamax(t, "logs").succeeded(t, "the node has ended", "config.yaml:1:6")
	pc.ollamamax(t, "doctor").failed(t, "config.yaml:1:6")
	correct()
	pc.awaitServer(t, "node")

	// The same holds for damaged state.
	const identity = profile + `\.ollamamax\` + member.IdentityFile
	key := pc.read(t, identity)
	pc.write(t, identity, "damaged")
	pc.kill(t, pc.only(t, "serve"))
	eventually(t, "the log names the damaged file", func() bool {
		return strings.Contains(pc.ollamamax(t, "logs").output, member.IdentityFile)
	})
	if got := pc.generate(ollamaURL, "mine"); got.status != http.StatusOK {
		t.Errorf("with damaged state, got %+v, want a response from Ollama", got)
	}
	pc.write(t, identity, key)
	pc.awaitServer(t, "node")

	// "Expose Ollama to the network" takes port 11434 back, but the ollama command still connects to port 11433.
	pc.write(t, appState+`\expose`, "")
	pc.reboot(t)
	eventually(t, "the node serves the app's clients", func() bool { return pc.get("http://"+portkeeper.AppClients+"/api/version").node != "" })
	eventually(t, "`ollama list` works", func() bool { return strings.Contains(pc.run(t, ollamaExe, "list").output, "mine") })
}

// heldOllama is a fake Ollama on port 11433, whose responses a test can hold after their first line.
type heldOllama struct {
	http.Handler
	gates chan chan struct{} // has one for the next response
}

func startHeldOllama(t *testing.T, pc parentPC) *heldOllama {
	fake := enginetest.New(enginetest.Config{Models: []enginetest.Model{{Name: "mine"}}})
	ollama := &heldOllama{Handler: fake, gates: make(chan chan struct{}, 1)}

	var listener net.Listener
	check(t, pc.inside(func() (err error) {
		listener, err = net.Listen("tcp", netx.MovedOllama)
		return err
	}))
	server := &http.Server{Handler: ollama}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { server.Close() })
	return ollama
}

func (o *heldOllama) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/api/generate" {
		select {
		case gate := <-o.gates:
			w = heldWriter{w, gate}
		default:
		}
	}
	o.Handler.ServeHTTP(w, r)
}

type heldWriter struct {
	http.ResponseWriter
	gate chan struct{}
}

func (w heldWriter) Write(line []byte) (int, error) {
	n, err := w.ResponseWriter.Write(line)
	w.Flush()
	<-w.gate
	return n, err
}

func (w heldWriter) Flush() { w.ResponseWriter.(http.Flusher).Flush() }

// beginStream begins a response on port 11434. finish lets it go on, and checks that it is complete.
func (o *heldOllama) beginStream(t *testing.T, pc parentPC) (finish func()) {
	t.Helper()
	gate := make(chan struct{})
	o.gates <- gate
	body := strings.NewReader(`{"model":"mine","prompt":"Hello","options":{"num_predict":8}}`)
	response, err := pc.client.Post(ollamaURL+"/api/generate", "application/json", body)
	check(t, err)

	return func() {
		t.Helper()
		close(gate)
		defer response.Body.Close()
		if text, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(text), `"done":true`) {
			t.Errorf("got %s and %v, want a whole response", text, err)
		}
	}
}

func TestHandOversOfThePortCutNoResponse(t *testing.T) {
	pc := parentPC{newPC(t)}
	ollama := startHeldOllama(t, pc)
	pc.install(t)

	// The parent's response outlives the hand-back, and a client that keeps its connections returns to the node.
	correct := pc.breakConfig(t)
	pc.kill(t, pc.only(t, "serve"))
	pc.awaitServer(t, "parent")
	keepsAlive := &http.Client{Transport: &http.Transport{DialContext: pc.dial}}
	defer keepsAlive.CloseIdleConnections()
	before := pc.servedBy(keepsAlive)
	finish := ollama.beginStream(t, pc)
	correct()
	pc.awaitServer(t, "node")
	if after := pc.servedBy(keepsAlive); before != "parent" || after != "node" {
		t.Errorf("a keep-alive client reached the %s and then the %s, want the parent and then the node", before, after)
	}
	finish()

	// The node's response outlives its stop, during which the parent has the port. A command would first wait for the response.
	finish = ollama.beginStream(t, pc)
	node := pc.only(t, "serve")
	pc.measureRefusals(t, "a graceful stop and the hand-back", func() {
		pc.run(t, "taskkill", "/PID", strconv.Itoa(node.ID)).succeeded(t)
		pc.awaitServer(t, "parent")
		finish()
		pc.awaitServer(t, "node")
	})

	// An upgrade replaces both processes, also from an administrator's terminal.
	old := pc.only(t, "supervise")
	pc.measureRefusals(t, "an upgrade", func() {
		pc.runAsAdmin(t, downloaded, "install").succeeded(t)
		pc.awaitServer(t, "node")
	})
	if pc.only(t, "supervise").ID == old.ID {
		t.Error("the old parent still runs after the upgrade, want a new one")
	}
}

func TestTheParentRunsOnceAndTheNodeOutlivesIt(t *testing.T) {
	pc := parentPC{newPC(t)}
	startHeldOllama(t, pc)
	pc.install(t)
	parent := pc.only(t, "supervise")
	node := pc.only(t, "serve")
	wantSameNode := func(when string) {
		t.Helper()
		if now := pc.only(t, "serve"); now.ID != node.ID || pc.servedBy(pc.client) != "node" {
			t.Errorf("%s: got %+v, want %+v on port 11434", when, now, node)
		}
	}

	pc.run(t, parentProgram, "supervise").succeeded(t)
	wantSameNode("after a second start")

	pc.kill(t, parent)
	wantSameNode("without a parent")

	// A new parent leaves its console, adopts the node, and restarts it.
	window := pc.terminal(t, `"`+parentProgram+`" supervise`)
	eventually(t, "the new parent finds the node", func() bool { return strings.Contains(pc.read(t, parentLog), "a node is already running") })
	window.close(t)
	pc.only(t, "supervise")
	wantSameNode("beside a new parent")
	pc.kill(t, node)
	eventually(t, "a new node runs", func() bool { return len(pc.running(t, "serve")) == 1 })
	pc.awaitServer(t, "node")

	// A logoff stops both gracefully.
	pc.write(t, parentLog, "")
	pc.run(t, "wineboot", "--end-session", "--shutdown")
	eventually(t, "both have ended", func() bool { return len(pc.processes(t, "ollamamax.exe")) == 0 })
	if log := pc.read(t, parentLog); !strings.Contains(log, `"msg":"stopping"`) || strings.Contains(log, "starting it again") {
		t.Errorf("after a logoff, want a graceful stop without a restart, got:\n%s", log)
	}

	// Uninstalling stops a node without a parent.
	pc.background(t, parentProgram, "supervise")
	pc.awaitServer(t, "node")
	pc.kill(t, pc.only(t, "supervise"))
	pc.ollamamax(t, "uninstall", "--force").succeeded(t)
	if left := pc.processes(t, "ollamamax.exe"); len(left) > 0 || pc.exists(parentProgram) {
		t.Errorf("after uninstall, got the processes %+v and a program: %v, want neither", left, pc.exists(parentProgram))
	}
}
