//go:build linux

package windows

import (
	"debug/pe"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const (
	clickTokenPrompt  = "Join token:"
	clickPortQuestion = "Take over port 11434? [y/N]"
	clickQuitRequest  = "choose Quit Ollama"
	clickLastPrompt   = "Press any key to close this window."

	clickSentence = "small village of machines" // from the answer of sentence.gguf
	clickProgram  = localAppData + `\Programs\OllamaMax\ollamamax.exe`
)

// clickLogin logs in, and waits for Ollama's app.
func clickLogin(t *testing.T, pc *windowsPC) {
	t.Helper()
	pc.login(t)
	pc.await(t, ollamaURL+"/api/tags")
}

// clickQuitOllama chooses Quit Ollama in the tray, once the window asks for that.
func clickQuitOllama(t *testing.T, pc *windowsPC, window *console) {
	t.Helper()
	window.expect(t, clickQuitRequest)
	pc.write(t, localAppData+`\Ollama\quit`, "")
}

// clickPaste pastes a text at the next prompt for a token, in lines of 80 columns, and presses Enter.
func clickPaste(t *testing.T, window *console, text string) {
	t.Helper()
	window.expect(t, clickTokenPrompt)
	for line := range slices.Chunk([]byte(text), 80) {
		window.enter(t, string(line))
	}
}

// clickEnd presses the last key, which the window must have waited for.
func clickEnd(t *testing.T, window *console) result {
	t.Helper()
	window.expect(t, clickLastPrompt)
	if window.hasEnded() {
		t.Fatalf("the window has closed by itself, want it to wait for a key:\n%s", window.output())
	}
	window.press(t, "x")
	return window.wait(t)
}

// clickCheckSignIn checks that the browser was opened count times, and that the last link signs it in.
func clickCheckSignIn(t *testing.T, pc *windowsPC, count int) {
	t.Helper()
	eventually(t, "the browser has opened", func() bool { return len(pc.calls(t, "browser")) == count })
	link := pc.calls(t, "browser")[count-1][0]
	code, found := strings.CutPrefix(link, nodeURL+"/ui/#")
	if !found {
		t.Fatalf("got the link %q, want one to the web UI", link)
	}

	request, err := http.NewRequest(http.MethodPost, nodeURL+"/api/v1/auth/login", strings.NewReader("{}"))
	check(t, err)
	request.Header.Set("Authorization", "Bearer "+code)
	request.Header.Set("Content-Type", "application/json")
	answer, err := pc.client.Do(request)
	check(t, err)
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		t.Errorf("signing in with the link's code: got status %d, want 200", answer.StatusCode)
	}
}

// clickNode returns the PC's node as it sees itself.
func clickNode(t *testing.T, pc *windowsPC) *cluster.Node {
	t.Helper()
	status := decode[api.Status](t, pc.ollamamax(t, "status", "--json").succeeded(t))
	return status.Nodes[slices.IndexFunc(status.Nodes, func(n *cluster.Node) bool { return n.ID == status.Self })]
}

// clickCheckPrompt checks that a node serves a prompt on the PC's port 11434, and that Ollama's own command gets an answer there.
func clickCheckPrompt(t *testing.T, pc *windowsPC, node string) {
	t.Helper()
	eventually(t, node+" serves the model on the PC's port 11434", func() bool {
		got := pc.generate(ollamaURL, "story")
		return got.status == http.StatusOK && got.node == node
	})

	// The second command has the OLLAMA_HOST that moved Ollama, as in any new terminal.
	pc.ollama(t, ollamaURL, "run", "story", "Hello").succeeded(t, clickSentence)
	pc.run(t, ollamaExe, "run", "story", "Hello").succeeded(t, clickSentence)
}

func TestADoubleClickJoinsTheCluster(t *testing.T) {
	pc := newPC(t)
	nas := newNAS(t, pc)
	nas.create(t, "story", enginePart("sentence.gguf"))
	pc.run(t, "reg", "add", `HKCU\Environment`, "/v", "OLLAMA_NUM_PARALLEL", "/d", "3").succeeded(t)
	clickLogin(t, pc)

	// With SmartScreen's and UAC's dialogs, which Wine does not show, these are the seven steps. Any further question would time out.
	command, _ := api.JoinCommands(nas.token(t), &cluster.Node{APIAddr: nasAddress + ":11435"})
	window := pc.doubleClick(t, downloaded)
	clickPaste(t, window, command)
	window.expect(t, clickPortQuestion)
	window.enter(t, "y")
	clickQuitOllama(t, pc, window)
	window.expect(t, "has joined the cluster")
	window.expect(t, "Copy 1 model")
	window.enter(t, "n")

	clickCheckSignIn(t, pc, 1)
	if got := clickEnd(t, window).succeeded(t); strings.Contains(got, "--take-port") {
		t.Errorf("got advice about a flag in a window that has taken the port:\n%s", got)
	}
	clickCheckPrompt(t, pc, "nas")

	t.Run("the pasted --listen counts", func(t *testing.T) {
		if got := nas.get("http://" + pcAddress + ":11435/api/tags"); got.status != http.StatusUnauthorized {
			t.Errorf("got %+v, want the PC to ask the network for an API key", got)
		}
	})

	t.Run("doctor warns of nothing", func(t *testing.T) {
		result := decode[doctor.Result](t, pc.ollamamax(t, "doctor", "--json").succeeded(t))
		for _, finding := range result.Findings {
			if finding.Status != "ok" || strings.Contains(finding.What, "Firewall") {
				t.Errorf("got %+v, want no warning, and no missing firewall rule", finding)
			}
		}
	})

	t.Run("a second double click only opens the web UI", func(t *testing.T) {
		before := pc.processes(t, "ollamamax.exe")
		clickEnd(t, pc.doubleClick(t, downloaded)).succeeded(t)
		clickCheckSignIn(t, pc, 2)
		if after := pc.processes(t, "ollamamax.exe"); !slices.Equal(after, before) {
			t.Errorf("got the processes %+v, want %+v as before", after, before)
		}
	})

	t.Run("the cluster is on port 11434 after a reboot", func(t *testing.T) {
		pc.reboot(t)
		clickCheckPrompt(t, pc, "nas")
	})

	t.Run("the model survives the Linux node once the PC has a replica", func(t *testing.T) {
		pc.ollamamax(t, "cache", "on").succeeded(t)
		pc.ollamamax(t, "failover", "--yes").succeeded(t, "Copying 1 model")
		eventually(t, "the PC's Ollama has the model", func() bool { return pc.lists("http://127.0.0.1:11433", "story") })

		nas.powerOff()
		clickCheckPrompt(t, pc, pcName)
	})

	t.Run("the node sees Ollama's slots and its KV cache", func(t *testing.T) {
		eventually(t, "the node has read the three slots", func() bool {
			return slices.ContainsFunc(clickNode(t, pc).Models, func(m cluster.Model) bool { return m.Slots == 3 })
		})
		eventually(t, "the node has verified the KV cache", func() bool {
			got := pc.ollamamax(t, "cache").succeeded(t)
			return regexp.MustCompile(`(?m)^` + pcName + ` .* on$`).MatchString(got)
		})
	})
}

func TestADoubleClickAsksAgainAfterABadToken(t *testing.T) {
	pc := newPC(t)
	nas := newNAS(t, pc)
	expired := strings.TrimSpace(nas.ollamamax(t, "token", "create", "--ttl", "1s").succeeded(t))
	token := nas.token(t)
	clickLogin(t, pc)

	window := pc.doubleClick(t, downloaded)
	clickPaste(t, window, token[:100])
	window.expect(t, "it is incomplete or was altered")
	clickPaste(t, window, strings.Repeat("y", 20_000))
	window.expect(t, "far too long")
	if pc.exists(clickProgram) {
		t.Error("the program is installed, want no change before an intact token")
	}

	// The y is the end of the paste, and so no answer.
	window.expect(t, clickTokenPrompt)
	window.enter(t, expired+" & calc.exe\ry")
	window.expect(t, clickPortQuestion)
	window.enter(t, "")
	window.expect(t, "that join token has expired")

	// The next double click finishes the job.
	window.expect(t, clickTokenPrompt)
	window.close(t)
	window = pc.doubleClick(t, downloaded)
	clickPaste(t, window, expired)
	window.expect(t, clickPortQuestion)
	window.enter(t, "n")
	clickPaste(t, window, token[:50]+"  "+token[50:])
	clickEnd(t, window).succeeded(t, "did not finish", "has joined the cluster")

	if got := pc.get(ollamaURL + "/api/tags"); got.status != http.StatusOK || pc.registry(t, `HKCU\Environment`)["OLLAMA_HOST"] != "" {
		t.Errorf("got %+v, want Ollama on its own port, and no OLLAMA_HOST", got)
	}
}

func TestADoubleClickWithoutOllamaInstallsAFirstNode(t *testing.T) {
	pc := newPC(t)
	pc.run(t, "cmd", "/c", "rmdir", "/s", "/q", ollamaFolder).succeeded(t)

	t.Run("a terminal gets the help", func(t *testing.T) {
		pc.terminal(t, `"`+downloaded+`"`).wait(t).succeeded(t, "Get started:")
	})

	t.Run("the window stays open after an error", func(t *testing.T) {
		node := pc.serve(t)
		window := pc.doubleClick(t, downloaded)
		window.expect(t, clickTokenPrompt)
		window.enter(t, "")
		clickEnd(t, window).failed(t, `"ollamamax serve" is running`)

		pc.kill(t, pc.processes(t, "ollamamax.exe")[0])
		node.wait(t)
	})

	window := pc.doubleClick(t, downloaded)
	window.expect(t, clickTokenPrompt)
	window.enter(t, "")
	clickEnd(t, window).succeeded(t, "ollama is not running")
	clickCheckSignIn(t, pc, 1)

	t.Run("a double click starts a stopped node, and lets it join after all", func(t *testing.T) {
		nas := newNAS(t, pc)
		pc.powerOff(t)
		pc.powerOn(t)

		window := pc.doubleClick(t, downloaded)
		clickPaste(t, window, nas.token(t))
		clickEnd(t, window).succeeded(t, "its node does not respond", "has joined the cluster")
		clickCheckSignIn(t, pc, 3)
	})
}

func TestADoubleClickFinishesWhatAClosedWindowHasLeft(t *testing.T) {
	pc := newPC(t)
	nas := newNAS(t, pc)
	nas.create(t, "story", enginePart("sentence.gguf"))
	clickLogin(t, pc)

	window := pc.doubleClick(t, downloaded)
	clickPaste(t, window, nas.token(t))
	window.expect(t, clickPortQuestion)
	window.enter(t, "y")
	window.expect(t, clickQuitRequest)
	window.close(t)
	pc.run(t, ollamaExe, "list").succeeded(t)

	window = pc.doubleClick(t, downloaded)
	window.expect(t, clickPortQuestion)
	window.enter(t, "y")
	clickQuitOllama(t, pc, window)
	clickEnd(t, window).succeeded(t, "did not finish")
	clickCheckPrompt(t, pc, "nas")
}

func TestADoubleClickUpgradesAServiceOnlyAsAdministrator(t *testing.T) {
	pc := newPC(t)
	if _, err := os.Stat(part("ollamamax-0.11.0.exe")); err != nil {
		testenv.Missing(t, "release 0.11.0", "run `git fetch --unshallow`")
	}
	pc.startOllama(t)
	pc.copyIn(t, downloads+`\old\ollamamax.exe`, part("ollamamax-0.11.0.exe"))
	pc.runAsAdmin(t, downloads+`\old\ollamamax.exe`, "install").succeeded(t)
	old := clickNode(t, pc)

	clickEnd(t, pc.doubleClick(t, downloaded)).succeeded(t, old.Version+" is installed as a service", "Run as administrator")
	clickCheckSignIn(t, pc, 1)

	window := pc.interact(t, testPrograms+`\admin.exe`, testPrograms+`\explorer.exe`, "open", `"`+downloaded+`"`)
	window.expect(t, "Upgrade it to")
	window.enter(t, "y")
	window.expect(t, clickTokenPrompt)
	window.enter(t, "")
	clickEnd(t, window).succeeded(t, "Replaced OllamaMax "+old.Version)

	if now := clickNode(t, pc); now.ID != old.ID || now.PerUser || pc.exists(clickProgram) {
		t.Errorf("got %+v, want the same node as a service", now)
	}
}

func TestTheProgramHasAnIconAManifestAndAVersion(t *testing.T) {
	pc := newPC(t)
	program, err := pe.Open(pc.path(downloaded))
	check(t, err)
	defer program.Close()

	section := program.Section(".rsrc")
	if section == nil {
		t.Fatal("got a program without resources")
	}
	resources, err := section.Data()
	check(t, err)

	// The version resource is in UTF-16, whose ASCII letters are separated by zeros.
	productName := strings.Join(strings.Split("ProductName", ""), "\x00")
	for what, want := range map[string]string{"icon": "\x89PNG", "manifest": `level="asInvoker"`, "version": productName} {
		if !strings.Contains(string(resources), want) {
			t.Errorf("got no %s, want %q among the resources", what, want)
		}
	}
}
