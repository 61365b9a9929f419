package e2e

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheImageWithTheComposeFile follows docs/containers.md.
func TestTheImageWithTheComposeFile(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dir, h := released(t), newHome(t, "studio", "tower")
	var ours unpacked
	running := map[string]map[string]*container{} // by machine and service
	r := &reader{t: t, types: func(s step) (string, error) {
		if file, is := strings.CutPrefix(s.command, "docker load -i "); is {
			ours = unpackImage(t, filepath.Join(dir, file))
			return "", nil
		}
		if rest, is := strings.CutPrefix(s.command, "docker compose exec "); is {
			service, command, _ := strings.Cut(rest, " ")
			return running[s.machine][service].exec(command)
		}
		if strings.HasPrefix(s.command, "mkdir ") {
			return h.types(h.machines[s.machine], s.command)
		}
		if service, is := strings.CutPrefix(s.command, "docker compose restart "); is {
			c := running[s.machine][service]
			c.stop(t)
			c.program = start(t, nil, "nsenter", c.inside(slices.Concat(c.entrypoint, c.commands))...)
			return "", nil
		}
		variable, is := strings.CutSuffix(s.command, "docker compose up -d --wait")
		if !is {
			return "", errors.New("the test cannot play this line")
		}
		running[s.machine] = h.compose(h.machines[s.machine], filepath.Join(dir, "compose.yaml"), ours, strings.TrimSpace(variable))
		running[s.machine]["ollamamax"].must(strings.Join(ours.healthCheck[1:], " "))
		return "", nil
	}}
	r.sets = func(machine, settings string) { writeComposeSettings(t, h.machines[machine].home, settings) }
	r.follow(containerGuide(t, "studio", "tower"))
	node, ollama := running["studio"]["ollamamax"], running["studio"]["ollama"]

	if status := outputOf(t, "cat", fmt.Sprintf("/proc/%d/status", node.Process.Pid)); !strings.Contains(status, "Uid:\t65532\t65532") {
		t.Errorf("the program does not run as the image's user:\n%s", status)
	}
	authorities, err := os.ReadFile(ours.root + "/etc/ssl/certs/ca-certificates.crt")
	if n := strings.Count(string(authorities), "BEGIN CERTIFICATE"); n < 100 || !x509.NewCertPool().AppendCertsFromPEM(authorities) {
		t.Errorf("the image has %d certificates: %v", n, err)
	}

	// A model that the user makes with Ollama is copied, and answers through the machine's address, and only with a key.
	if err := os.WriteFile(ollama.root+"/tmp/Modelfile", []byte("FROM "+engineDir(t)+"/sentence.gguf\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	ollama.must(newest(t) + " create mine -f /tmp/Modelfile")
	node.must("ollamamax place mine --replicas 2")
	running["tower"]["ollama"].must(newest(t) + " show mine")
	key := strings.TrimSpace(node.must("ollamamax key create --name test"))
	prompt := `curl http://10.11.43.1:11435/api/generate -d '{"model":"mine","prompt":"Hello","stream":false}' -w ' %{http_code}'`
	patiently(t, "the model answers", func() bool {
		text, _ := h.types(h.machines["studio"], prompt+" -H 'Authorization: Bearer "+key+"'")
		return gjson.Get(text, "done").Bool()
	})
	if text, _ := h.types(h.machines["studio"], prompt); !strings.HasSuffix(text, " 401") {
		t.Errorf("without a key: %s", text)
	}
	if text, err := h.types(h.machines["studio"], "curl http://10.11.43.1:11434"); err == nil {
		t.Errorf("the network reaches Ollama: %s", text)
	}

	patiently(t, "the node says why its KV cache is off, and advises no command", func() bool {
		text := node.must("ollamamax cache")
		return strings.Count(text, "off: the engine runs in another container") == 2 && !strings.Contains(text, "cache on")
	})

	// A command in the container is that of the node's owner, who may delete another machine's original.
	running["tower"]["ollamamax"].must("ollamamax rm mine --everywhere --yes")
	if text, err := ollama.exec(newest(t) + " show mine"); err == nil {
		t.Errorf("after rm --everywhere in tower's container: got studio's original, want none:\n%s", text)
	}

	if node.stop(t); node.err != nil {
		t.Errorf("after SIGTERM: %v", node.err)
	}
	if text, err := node.exec(strings.Join(ours.healthCheck[1:], " ")); err == nil {
		t.Errorf("the health check passes without a node:\n%s", text)
	}
}

// compose starts the two services of a compose file in a machine's own network. variable is NAME=VALUE, or "".
func (h *home) compose(m *machine, file string, ours unpacked, variable string) map[string]*container {
	h.t.Helper()
	services, volumes, running := yamlFile(h.t, file)[0].Get("services"), map[string]string{}, map[string]*container{}
	lookUp := func(name string) string {
		if value, is := strings.CutPrefix(variable, strings.TrimSuffix(name, ":-")+"="); is {
			return value
		}
		return ""
	}
	if desired := services.Get("ollamamax.image").Str; !slices.Contains(ours.tags, desired) {
		h.t.Fatalf("the compose file names %s, and the image is called %s", desired, ours.tags)
	}
	for name, i := range map[string]unpacked{"ollama": ollamaImage(h.t), "ollamamax": ours} {
		service := services.Get(name)
		if service.Get("network_mode").Str != "host" {
			h.t.Fatal("the test plays only the host's network")
		}
		for key, value := range service.Get("environment").Map() {
			i.env = append(i.env, key+"="+value.Str)
		}
		if command := service.Get("command"); command.Exists() {
			i.commands = textsOf(gjson.Parse(os.Expand(command.Raw, lookUp)))
		}
		var mounts []mount
		var targets []string
		for _, text := range textsOf(service.Get("volumes")) {
			parts := strings.Split(strings.ReplaceAll(text, ",", ":"), ":")
			if strings.HasPrefix(text, "./") {
				volumes[parts[0]] = filepath.Join(m.home, parts[0])
			}
			if volumes[parts[0]] == "" {
				volumes[parts[0]] = openFolder(h.t)
				if _, err := os.Stat(i.root + parts[1]); err == nil { // a new volume is a copy of the image's folder
					outputOf(h.t, "cp", "-a", i.root+parts[1]+"/.", volumes[parts[0]])
				}
			}
			mounts, targets = append(mounts, mount{volumes[parts[0]], parts[1], slices.Contains(parts[2:], "ro")}), append(targets, parts[1])
		}
		for _, needed := range i.volumes {
			if !slices.Contains(targets, needed) {
				h.t.Errorf("%s has no volume for %s", name, needed)
			}
		}
		running[name] = h.run(m.pid, i, service.Get("read_only").Bool(), mounts...)
	}
	return running
}

// TestThePodsOfTheManifestFormOneCluster follows the chart's README, and then does what Kubernetes does to pods.
func TestThePodsOfTheManifestFormOneCluster(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dir := released(t)
	k := newKubernetes(t, unpackImage(t, filepath.Join(dir, "ollamamax-linux-"+runtime.GOARCH+".image.tar")))
	three := []string{"ollamamax-0", "ollamamax-1", "ollamamax-2"}

	k.apply(filepath.Join(dir, "kubernetes.yaml"))
	if k.set().Get("replicas").Int() != 3 || k.set().Get("podManagementPolicy").Str != "Parallel" {
		t.Fatal("the test plays three pods that start at once")
	}
	k.start("ollamamax-0")
	k.logs("ollamamax-0", "cluster.secret is a placeholder")
	if <-k.pods["ollamamax-0"].exited; k.pods["ollamamax-0"].err == nil {
		t.Error("a pod with the placeholder ends without an error")
	}
	k.kill("ollamamax-0")

	var own string // the owner's manifest
	r := &reader{t: t, types: func(s step) (string, error) {
		switch words := strings.Fields(s.command); {
		case words[0] != "kubectl":
			return inFolder(dir, s.command)
		case words[1] == "apply":
			own = filepath.Join(dir, words[3])
			k.apply(own)
			k.start(three...)
		case words[1] == "rollout":
			k.formed("", three...)
		case words[1] == "exec":
			return k.pods[words[2]].exec(strings.Join(words[4:], " "))
		default:
			return "", errors.New("the test cannot play this line")
		}
		return "", nil
	}}
	r.follow(containerGuide(t, "laptop"))
	id := k.formed("", three...)
	at := func(name string) string { return "http://" + k.pods[name].ip + ":11435" }
	create(t, at("ollamamax-0")+"/key/"+r.key, "m", filepath.Join(engineDir(t), "sentence.gguf"))
	patiently(t, "a second pod has the model", func() bool {
		return gjson.Get(k.pods["ollamamax-1"].must("ollamamax models --json"), "models.0.replicas.#").Int() == 2
	})
	if status, text := ask(t, "GET", at("ollamamax-2")+"/api/tags", ""); status != 401 {
		t.Errorf("without a key: %d %s", status, text)
	}

	t.Log("all pods lose their power, and the first one its volume; it is back first, with a pod of another Secret")
	k.kill(three...)
	delete(k.volumes, "data-ollamamax-0")
	k.start("ollamamax-0")
	other, err := inFolder(dir, `sed "s/REPLACE-ME/$(openssl rand -hex 32)/" kubernetes.yaml >other.yaml`)
	if err != nil {
		t.Fatal(other, err)
	}
	k.apply(filepath.Join(dir, "other.yaml"))
	k.start("ollamamax-3")
	k.apply(own)
	k.logs("ollamamax-0", "no response from ollamamax-1, ollamamax-2")
	k.start("ollamamax-1", "ollamamax-2")
	k.formed(id, three...)
	k.logs("ollamamax-3", "different or missing cluster.secret: 3")
	patiently(t, "the first pod takes the old key, and the model answers", func() bool {
		_, text := ask(t, "POST", at("ollamamax-0")+"/api/generate", `{"model":"m","prompt":"Hello","stream":false}`, "Authorization", "Bearer "+r.key)
		return gjson.Get(text, "done").Bool()
	})

	t.Log("the fourth pod gets the right Secret")
	k.kill("ollamamax-3")
	k.start("ollamamax-3")
	k.formed(id, append(three, "ollamamax-3")...)
}

func (k *kubernetes) logs(name, text string) {
	k.t.Helper()
	patiently(k.t, name+" logs "+text, func() bool { return strings.Contains(k.pods[name].output.String(), text) })
}

// formed waits until these pods pass their probes and are all members of one cluster, with engines and three voters. It returns the
// cluster's id, which must be id unless that is "".
func (k *kubernetes) formed(id string, names ...string) string {
	k.t.Helper()
	for _, name := range names {
		patiently(k.t, name+" is ready", func() bool {
			select {
			case <-k.pods[name].exited:
				k.t.Fatalf("%s has ended: %v", name, k.pods[name].err)
			default:
			}
			return k.probe(name, "startup") && k.probe(name, "liveness") && k.probe(name, "readiness")
		})
		var status gjson.Result
		patiently(k.t, fmt.Sprint(name, " is in a cluster of ", names), func() bool {
			status = gjson.Parse(k.pods[name].must("ollamamax status --json"))
			alive := textsOf(status.Get(`nodes.#(condition=="alive")#|#(engine.condition=="ready")#.name`))
			slices.Sort(alive)
			voters := len(status.Get(`nodes.#(role=="voter")#`).Array())
			return slices.Equal(alive, names) && len(status.Get("nodes").Array()) == len(names) && voters == 3
		})
		if id = cmp.Or(id, status.Get("cluster_id").Str); id == "" || status.Get("cluster_id").Str != id {
			k.t.Fatalf("%s is not in the cluster %q:\n%s", name, id, status.Raw)
		}
	}
	return id
}
