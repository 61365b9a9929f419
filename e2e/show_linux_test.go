package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheShow begins with three Debians that have an Ollama and the .deb, and nothing of the checkout. They join, the owner invites a user
// in the web UI, and the user chats from a phone while each machine loses its power in turn.
func TestTheShow(t *testing.T) {
	testenv.Tier(t, "browser")
	if os.Getenv("OLLAMAMAX_SHOW") == "" {
		t.Skip("takes minutes: run `make field` as root")
	}
	chromium, npm, h := browser(t), newNPMClients(t), newHome(t, "phone")
	names, house := []string{"studio", "tower", "mini"}, map[string]*household{}
	for i, name := range names {
		c := &household{h.newComputer(name, i+2), t.TempDir()}
		house[name] = c
		c.root("mv /dist/ollamamax-linux-" + runtime.GOARCH + ".deb /home/alice && rm -r /dist && dpkg -i /home/alice/*.deb")
		c.runOllama()
	}
	studio := house["studio"]
	machines.Store("127.0.0.1:11434", studio.pid) // the test runs alone
	t.Cleanup(func() { machines.Delete("127.0.0.1:11434") })
	create(t, "http://127.0.0.1:11434", "story", testModel(t, "-model", "sentence", "-layers", "150"))
	_, whole := ask(t, "POST", "http://127.0.0.1:11434/api/chat",
		`{"model":"story","messages":[{"role":"user","content":"Tell me a story."}],"stream":false}`)

	installed := studio.root(terminal("ollamamax install --listen :11435"))
	link := regexp.MustCompile(`http://\S+/ui/invite#\S+`).FindString(installed)
	if link == "" {
		t.Fatalf("the first machine gave its owner no link:\n%s", installed)
	}
	for _, name := range names[1:] {
		house[name].root("echo " + strings.TrimSpace(studio.alice("ollamamax token create")) + " | ollamamax install --listen :11435 --join -")
	}
	studio.alice("ollamamax place story --replicas 2")
	well := func() {
		for _, c := range house {
			patiently(t, c.name+" sees three voters that listen, and two copies", c.seesAllWell)
		}
	}
	well()

	phone := h.machines["phone"]
	phone.env = append(phone.env, "LINK="+link, "BROWSER="+chromium, "MACHINES="+strings.Join(names, " "), "STORY="+gjson.Get(whole, "message.content").Str)
	page := h.background(phone, "sh -c 'cd "+npm.dir+" && exec node show.mjs'")
	for i := range 2 * len(names) {
		what, name := page.needs(t, i)
		if c := house[name]; what == "lose" {
			c.losePower()
		} else {
			c.boot()
			h.connect(name, c.pid, c.number)
			c.runOllama()
			well()
		}
		if err := os.WriteFile(filepath.Join(npm.dir, what+" "+name), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if <-page.exited; page.err != nil {
		t.Fatal(page.err)
	}
	t.Log(page.output)
}

// needs waits for the request of show.mjs with this index.
func (p *program) needs(t *testing.T, index int) (what, machine string) {
	t.Helper()
	var found [][]string
	pattern := regexp.MustCompile(`(?m)^need (\w+) (\w+)\.$`)
	eventually(t, "the browser goes on", func() bool {
		select {
		case <-p.exited:
			t.Fatalf("the browser has ended: %v", p.err)
		default:
		}
		found = pattern.FindAllStringSubmatch(p.output.String(), -1)
		return len(found) > index
	})
	return found[index][1], found[index][2]
}

// household is a computer whose Ollama keeps its models through a loss of power.
type household struct {
	*computer
	ollamaHome string
}

func (c *household) runOllama(env ...string) {
	c.t.Helper()
	env = append(env, "HOME="+c.ollamaHome, "OLLAMA_NO_CLOUD=1", "GIN_MODE=release")
	c.ollama = start(c.t, env, "nsenter", "-t", c.pid, "-n", newest(c.t), "serve")
	patiently(c.t, "the Ollama of "+c.name+" answers", func() bool { _, err := c.run("alice", "curl -f http://127.0.0.1:11434"); return err == nil })
}

// losePower takes the cable first, because a machine without power closes no connection.
func (c *household) losePower() {
	c.home.within(c.home.network, "ip link set "+c.name+" down")
	_ = syscall.Kill(-c.ollama.Process.Pid, syscall.SIGKILL) // with its runners
	c.off()
}

func (c *household) seesAllWell() bool {
	status, _ := c.run("alice", "ollamamax status --json")
	models, _ := c.run("alice", "ollamamax models --json")
	listening := gjson.Get(status, `nodes.#(condition=="alive")#|#(role=="voter")#|#(api_addr%"10.*")#`).Array()
	return len(listening) == 3 && gjson.Get(models, "models.0.replicas.#").Int() >= 2
}
