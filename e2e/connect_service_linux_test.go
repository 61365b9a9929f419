package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const shortPrompt = `/api/generate -d '{"model":"llama3.2","prompt":"Hi","stream":false,"options":{"num_predict":2}}'`

func (c *computer) findsTheClusterAt(port string) {
	c.t.Helper()
	patiently(c.t, c.name+" gets a response at port "+port, func() bool {
		text, _ := c.run("alice", "curl -is http://127.0.0.1:"+port+shortPrompt)
		return strings.Contains(text, "X-Ollamamax-Node: ") && strings.Contains(text, `"done":true`)
	})
}

func TestTheGuideForConnectAndItsService(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	o := newExposedPair(t, "device")
	studio, laptop := o.computers["studio"], o.home.newComputer("laptop", 4)
	o.computers["laptop"] = laptop
	o.download(binary)
	laptop.root("echo 10.11.43.2 studio >>/etc/hosts")
	o.types = func(s step) (string, error) {
		if !strings.HasPrefix(s.command, "./ollamamax connect") {
			return o.run(s)
		}
		foreground := start(t, nil, "nsenter", laptop.command("alice", "echo $$ >/tmp/pid; exec "+s.command).Args[1:]...)
		laptop.findsTheClusterAt("11434")
		laptop.alice("kill -INT $(cat /tmp/pid); rm -r .ollamamax-connect")
		<-foreground.exited
		return foreground.output.String(), foreground.err
	}
	const install = "/home/alice/ollamamax install --connect "
	wrongKey := "omx_" + strings.Repeat("a", 26)
	before := laptop.files()
	unchanged := func(by string) {
		if after := laptop.files(); after != before {
			t.Errorf("%s leaves files behind:\n%s", by, missing(after, before))
		}
	}

	studio.refuses("root", install+"http://10.11.43.3:11435 --token "+o.key, "this machine is a node")
	laptop.refuses("root", install+"http://studio:11435 --token "+wrongKey, "install --connect http://studio:11435 --token KEY")
	laptop.refuses("root", install+"http://studio:11435 --token - </dev/zero", "standard input has no API key")
	laptop.refuses("root", install+"http://studio:11435 --engine none", "either --connect or --engine")
	laptop.refuses("root", install+"http://studio:11435 --listen nonsense", "choose another address")
	laptop.refuses("root", install+"''", "no cluster is saved")
	laptop.refuses("root", "/home/alice/ollamamax install --token "+o.key, "need --connect")
	unchanged("a refused installation")

	o.follow(steps(t, "clients.md", "Connect a whole computer"))
	public := laptop.root("ps axeww; systemctl cat ollamamax-connect; journalctl -u ollamamax-connect")
	if strings.Contains(public, o.key) || !strings.Contains(public, "connect --service") {
		t.Errorf("the service should run without showing its key:\n%s", public)
	}
	if text, _ := laptop.run("alice", "cat /var/lib/ollamamax-connect/connect.json"); !strings.Contains(text, "Permission denied") {
		t.Errorf("another user reads the key: %s", text)
	}
	laptop.refuses("root", "ollamamax install --listen :11435", "runs the connect service")
	laptop.refuses("root", install+"http://studio:11435 --token "+wrongKey, "valid API key")
	laptop.root("ollamamax install") // an upgrade, which reads the saved key again
	laptop.findsTheClusterAt("11434")
	laptop.root("echo " + o.key + " | " + install + "http://10.11.43.3:11435 --token - --listen :11434")
	o.computers["tower"].alice("curl -f http://10.11.43.4:11434/api/tags")
	laptop.root("ollamamax uninstall")
	unchanged("uninstall")

	t.Log("from the package, with an invitation, and beside a local Ollama")
	const deb = "dpkg -i /dist/ollamamax-linux-amd64.deb"
	laptop.startOllama()
	link := strings.TrimSpace(studio.alice("ollamamax invite carol 2>/dev/null"))
	if text := laptop.root(deb + " && ollamamax install --connect '" + link + "'"); !strings.Contains(text, "Port 11434 is in use") {
		t.Errorf("install does not explain its port:\n%s", text)
	}
	const process = "systemctl show -P MainPID ollamamax-connect"
	if old := laptop.root(process); laptop.root(deb+" >/dev/null && "+process) == old {
		t.Error("a new package does not restart the service")
	}

	t.Log("the laptop boots without a network or its Ollama, and the node of the invitation is gone")
	studio.off()
	laptop.off()
	laptop.boot()
	o.home.connect("laptop", laptop.pid, 4)
	laptop.findsTheClusterAt("11435")
	laptop.root("dpkg -r ollamamax && ! systemctl is-active ollamamax-connect")
	laptop.root("/home/alice/ollamamax uninstall && ! ls /var/lib/ollamamax-connect && ! id ollamamax-connect")
}

// TestTheImageRunsConnectWithItsComposeFile sends requests where the file tells Open WebUI to send them.
func TestTheImageRunsConnectWithItsComposeFile(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dir := released(t)
	services := yamlFile(t, "../deploy/compose.connect.yaml")[0].Get("services")
	service := services.Get("ollamamax")
	h := newHome(t, "studio", "ollamamax", "open-webui") // as on Compose's network, each service has its name
	studio := h.machines["studio"]
	h.background(studio, fakeBinary+" -listen 127.0.0.1:11434 -model llama3.2")
	var image unpacked
	var running *container
	volume := openFolder(t)
	up := func(variables []string) {
		expanded := gjson.Parse(os.Expand(service.Raw, func(name string) string {
			for _, variable := range variables {
				if value, is := strings.CutPrefix(variable, strings.TrimSuffix(name, ":-")+"="); is {
					return strings.Replace(value, "192.168.1.11", "10.11.43.1", 1)
				}
			}
			return ""
		}))
		i := image
		i.commands = textsOf(expanded.Get("command"))
		for name, value := range expanded.Get("environment").Map() {
			i.env = append(i.env, name+"="+value.Str)
		}
		_, target, _ := strings.Cut(service.Get("volumes.0").Str, ":")
		running = h.run(h.machines["ollamamax"].pid, i, service.Get("read_only").Bool(), mount{from: volume, to: target})
		patiently(t, "Open WebUI's URL works", func() bool {
			text, _ := h.types(h.machines["open-webui"], "curl "+services.Get("open-webui.environment.OLLAMA_BASE_URL").Str+shortPrompt)
			return gjson.Get(text, "done").Bool()
		})
	}
	r := &reader{t: t, types: func(s step) (string, error) {
		if file, is := strings.CutPrefix(s.command, "docker load -i "); is {
			image = unpackImage(t, filepath.Join(dir, file))
			return outputOf(t, "cp", "-a", image.root+"/data/.", volume), nil
		}
		if variables, is := strings.CutSuffix(s.command, "docker compose -f compose.connect.yaml up -d"); is {
			up(strings.Fields(variables))
			return "", nil
		}
		if s.machine != "studio" {
			t.Fatalf("the test cannot play %s", s.command)
		}
		return h.types(studio, s.command)
	}}
	r.follow([]step{
		{machine: "studio", command: "ollamamax serve --listen :11435"},
		{machine: "studio", command: "ollamamax key create webui"},
	})
	r.follow(containerGuide(t, "server"))
	if !slices.Contains(image.tags, service.Get("image").Str) || service.Get("ports").Exists() {
		t.Errorf("the service should run one of %s, and publish no port: %s", image.tags, service.Raw)
	}
	running.stop(t)
	up(nil)
}
