package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// usualPorts is held by the test that uses the ports from 11435 on, as each demo does.
var usualPorts sync.Mutex

func takeUsualPorts(t *testing.T) {
	usualPorts.Lock()
	t.Cleanup(usualPorts.Unlock)
}

// startDemo runs the demo in a folder like the project's, with this file as the trained model. It waits until the demo
// has shown its response.
func startDemo(t *testing.T, trained string, env ...string) *program {
	t.Helper()
	project := t.TempDir()
	link := filepath.Join(project, ".cache", "trained", "chat.gguf")
	if err := errors.Join(os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(trained, link)); err != nil {
		t.Fatal(err)
	}
	p := start(t, env, "sh", "-c", `cd "$0" && exec "$@"`, project, binary, "demo", "--engine-command", newest(t))
	waitForDemo(t, p)
	return p
}

// waitForDemo waits until a demo has shown its response.
func waitForDemo(t *testing.T, p *program) {
	t.Helper()
	eventually(t, "the demo invites", func() bool {
		select {
		case <-p.exited:
			t.Fatalf("the demo ended: %v\n%s", p.err, p.output)
		default:
		}
		return strings.Contains(p.output.String(), "Ctrl-C")
	})
}

func TestFieldTheDemoAsksTheTrainedModel(t *testing.T) {
	testenv.Tier(t, "e2e")
	p := startDemo(t, filepath.Join(trainedDir(t), "chat.gguf"), "TMPDIR="+t.TempDir())
	show := regexp.MustCompile(`(?s)Paris\?.*reading speed:\n(.*) ?⟨node-\d died; node-\d takes over⟩(.*)\n\nnode-\d was killed`).
		FindStringSubmatch(p.output.String())
	if show == nil || !strings.Contains(show[1]+show[2], "Eiffel") || len(strings.Fields(show[1])) < 5 || len(strings.Fields(show[2])) < 5 {
		t.Errorf("want an answer about Paris from two machines:\n%s", p.output)
	}
}

func TestDemoShowsHowAResponseSurvivesItsMachineAndLeavesNothingBehind(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	engineDir(t)
	takeUsualPorts(t)
	// The user's own node already uses the default ports.
	const own = "http://127.0.0.1:11435"
	if !responds(own + "/healthz") {
		start(t, nil, binary, "serve", "--config", quietConfig(t), "--data-dir", filepath.Join(t.TempDir(), "data"), "--name", "mine",
			"--listen", "127.0.0.1:11435", "--p2p-listen", "/ip4/0.0.0.0/tcp/11436", "--engine-url", startFake(t))
		eventually(t, "the user's own node answers", func() bool { return responds(own + "/healthz") })
	}
	_, before := ask(t, "GET", own+"/api/v1/nodes", "")
	tmp := t.TempDir()
	damaged := filepath.Join(t.TempDir(), "chat.gguf")
	if err := os.WriteFile(damaged, []byte("GGUF, but no model"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := startDemo(t, damaged, "TMPDIR="+tmp, "OLLAMA_HOST=127.0.0.1:1", "OLLAMAMAX_API="+own)
	said := func(pattern string) []string {
		found := regexp.MustCompile(pattern).FindStringSubmatch(p.output.String())
		if found == nil {
			t.Fatalf("no %s in:\n%s", pattern, p.output)
		}
		return found
	}
	said("The trained model .* does not work .* its own small model")
	if _, after := ask(t, "GET", own+"/api/v1/nodes", ""); gjson.Get(after, "nodes.#.id").Raw != gjson.Get(before, "nodes.#.id").Raw {
		t.Errorf("the demo has changed the user's own cluster: %s", after)
	}

	// The printed commands work as they are.
	sh := func(command string) string {
		text, err := exec.Command("sh", "-c", command).Output()
		if err != nil {
			t.Errorf("%s: %v", command, err)
		}
		return string(text)
	}
	whole := gjson.Get(sh(said(`(?m)^  (curl .*"stream":false.*)$`)[1]), "response").String()
	if !strings.Contains(whole, "A cluster is a small village") {
		t.Errorf("answered %q", whole)
	}

	// The printed response is complete, and no word is there twice.
	show := said(`(?s)reading speed:\n(.*) ?⟨(node-\d) died; (node-\d) takes over⟩(.*)\n\n(node-\d) was killed`)
	if got := strings.Fields(show[1] + show[4]); !slices.Equal(got, strings.Fields(whole)) || show[2] == show[3] || show[2] != show[5] {
		t.Errorf("want %q in:\n%s", whole, p.output)
	}

	// When the user kills a machine, its engine ends too, another machine continues the response, and the demo restarts the first one.
	engines := map[string]int{}
	for _, name := range []string{"node-1", "node-2", "node-3"} {
		data, err := filepath.Glob(filepath.Join(tmp, "*", name, "data"))
		if err != nil || len(data) != 1 {
			t.Fatal(data, err)
		}
		engines[name] = enginePID(t, data[0])
	}
	long := said(`(?m)^  (curl -sN (http://[^/]*).*)$`)
	request := func(field string) string {
		_, text := ask(t, "GET", long[2]+"/api/v1/requests", "")
		return gjson.Get(text, "requests.0."+field).String()
	}
	reader := start(t, nil, "sh", "-c", "exec "+long[1]+" >/dev/null")
	eventually(t, "the long answer is being written", func() bool { return request("pieces") > "0" })
	victim := request("node")
	sh(said(`(?m)^  (kill .*)$`)[1])
	eventually(t, "the long answer goes on elsewhere", func() bool { return request("resumes") == "1" && request("node") != victim })
	reader.stop(t) // else the demo waits for the response's end when it stops
	eventually(t, "the killed machine's engine has ended", func() bool { return len(group(t, engines[victim])) == 0 })
	eventually(t, "the killed machine is back", func() bool {
		return responds(said(regexp.QuoteMeta(victim) + ` (http://[^, \n]*)`)[1] + "/readyz")
	})

	if err := p.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	<-p.exited
	if p.err != nil {
		t.Errorf("the demo ended with %v", p.err)
	}
	for name, engine := range engines {
		if members := group(t, engine); len(members) > 0 {
			t.Errorf("the engine of %s lives on: %v", name, members)
		}
	}
	if rest, err := os.ReadDir(tmp); err != nil || len(rest) > 0 {
		t.Errorf("the demo left %v behind: %v", rest, err)
	}
	if responds(long[2] + "/healthz") {
		t.Error("a node is still there")
	}
}
