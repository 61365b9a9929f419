package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// The first round of commands has a leader of the previous release, and the second has only one such node left.
func TestARollingUpgradeLosesNoModelWhileCommandsArrive(t *testing.T) {
	testenv.Tier(t, "releases")
	t.Parallel()
	c := newOldCluster(t, releaseProgram(t, previousRelease))
	leader, others := c.nodes.leader(t)

	c.upgrade(others[0])
	c.nodes.settled(t)
	c.changeOtherModels("first-old", leader)
	c.changeOtherModels("first-new", others[0])
	c.wantModels("with one upgraded node")

	c.upgrade(leader)
	c.nodes.settled(t)
	c.changeOtherModels("second-old", others[1])
	c.changeOtherModels("second-new", leader)
	c.wantModels("with two upgraded nodes")

	c.upgrade(others[1])
	c.nodes.settled(t)
	c.wantModels("after the upgrade")
}

// oldCluster is three nodes with a real Ollama each, which begin with the previous release.
type oldCluster struct {
	t        *testing.T
	nodes    testCluster
	ollamas  map[*member]*beside
	registry *registrytest.Registry
	weights  string // the file that all models are made of
	kept     map[string]keptModel
	deleted  []string // models of the cluster that no Ollama may have again
}

// keptModel is a model that nobody deletes.
type keptModel struct {
	digest   string
	home     *member // has the original; nil for a model that was pulled for the cluster
	replicas int     // at least
}

// newOldCluster starts the cluster, and gives it a model in each way that a user has.
func newOldCluster(t *testing.T, program string) *oldCluster {
	const replicas = 2
	c := &oldCluster{
		t: t, ollamas: map[*member]*beside{}, kept: map[string]keptModel{},
		registry: registrytest.New(t.TempDir()), weights: filepath.Join(engineDir(t), "sentence.gguf"),
	}
	mirror := httptest.NewServer(c.registry)
	t.Cleanup(mirror.Close)

	for _, name := range []string{"studio", "tower", "mini"} {
		ollama := startBeside(t, nil)
		m := &member{
			name: name, dataDir: filepath.Join(t.TempDir(), name), executable: program,
			args: []string{"--engine-url", ollama.url}, models: fmt.Sprintf("replicas: %d, mirror: %q", replicas, mirror.URL),
		}
		c.nodes = append(c.nodes, m)
		c.ollamas[m] = ollama
		ollama.createOf(t, "direct-"+name, filepath.Base(c.weights), "You live on "+name+".")
		c.keep("direct-"+name, m, 1)
	}
	form(t, c.nodes...)

	studio, tower, mini := c.nodes[0], c.nodes[1], c.nodes[2]
	c.command(studio, "pull "+c.publish("shared"))
	c.keep("shared", nil, replicas)
	c.ollama(tower, "pull", c.publish("pulled"))
	c.keep("pulled", tower, replicas)
	c.create(mini, "created")
	c.keep("created", mini, replicas)
	return c
}

// upgrade restarts a node with today's program.
func (c *oldCluster) upgrade(m *member) {
	m.stop(c.t)
	m.executable = ""
	m.start(c.t)
	m.up(c.t)
}

// changeOtherModels sends each command that changes models to one node. The models' names begin with the prefix.
func (c *oldCluster) changeOtherModels(prefix string, entry *member) {
	pulled, created, copied, shared := prefix+"-pulled", prefix+"-created", prefix+"-copied", prefix+"-shared"
	c.ollama(entry, "pull", c.publish(pulled))
	c.keep(pulled, entry, 1)

	c.create(entry, created)
	c.ollama(entry, "cp", created, copied)
	c.keep(copied, entry, 1)
	c.ollama(entry, "rm", created)
	eventually(c.t, entry.name+" has deleted "+created, func() bool { return c.holders(created)[entry] == "" })

	c.command(entry, "pull "+c.publish(shared))
	c.command(entry, "rm "+shared)
	c.deleted = append(c.deleted, shared)
}

// keep waits for a model's replicas, and notes that they must stay.
func (c *oldCluster) keep(model string, home *member, replicas int) {
	c.t.Helper()
	var held map[*member]string
	eventually(c.t, fmt.Sprintf("%s has %d replicas", model, replicas), func() bool {
		held = c.holders(model)
		return len(held) >= replicas && (home == nil || held[home] != "")
	})
	digest := cmp.Or(held[home], slices.Collect(maps.Values(held))[0])
	c.kept[model] = keptModel{digest: digest, home: home, replicas: replicas}
}

// wantModels checks the models in the Ollamas themselves, and then asks each model through one of the nodes.
func (c *oldCluster) wantModels(when string) {
	c.t.Helper()
	for _, model := range c.deleted {
		eventually(c.t, when+": no Ollama has the deleted "+model, func() bool { return len(c.holders(model)) == 0 })
	}

	for i, model := range slices.Sorted(maps.Keys(c.kept)) {
		want, held := c.kept[model], c.holders(model)
		if want.home != nil && held[want.home] != want.digest {
			c.t.Errorf("%s: got %s on %s as %.12q, want %.12q", when, model, want.home.name, held[want.home], want.digest)
		}
		maps.DeleteFunc(held, func(_ *member, digest string) bool { return digest != want.digest })
		if len(held) < want.replicas {
			c.t.Errorf("%s: got %d replicas of %s, want at least %d", when, len(held), model, want.replicas)
		}
		c.wantResponse(c.nodes[i%len(c.nodes)], model, when)
	}
}

func (c *oldCluster) wantResponse(entry *member, model, when string) {
	c.t.Helper()
	eventually(c.t, when+": "+entry.name+" lists "+model, func() bool {
		_, tags := ask(c.t, "GET", entry.url+"/api/tags", "")
		return strings.Contains(tags, `"`+model+`:latest"`)
	})
	if code, _, text := generate(c.t, entry, model, "Hello"); code != http.StatusOK || gjson.Get(text, "response").Str == "" {
		c.t.Errorf("%s: got %d %s from %s through %s, want a response", when, code, text, model, entry.name)
	}
}

// holders returns the nodes whose Ollama has a model, with its digest there.
func (c *oldCluster) holders(model string) map[*member]string {
	held := map[*member]string{}
	for m, ollama := range c.ollamas {
		if digest, has := ollama.tags(c.t)[model+":latest"]; has {
			held[m] = digest
		}
	}
	return held
}

// publish adds a model with a digest of its own to the registry, and returns its name.
func (c *oldCluster) publish(model string) string {
	c.t.Helper()
	weights, err := os.ReadFile(c.weights)
	if err == nil {
		_, err = c.registry.Add(model, weights, fmt.Appendf(nil, `{"model_format":"gguf","model_type":%q}`, model))
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return model
}

// create runs `ollama create` through a node.
func (c *oldCluster) create(entry *member, model string) {
	c.t.Helper()
	modelfile := filepath.Join(c.t.TempDir(), "Modelfile")
	if err := os.WriteFile(modelfile, fmt.Appendf(nil, "FROM %s\nSYSTEM You are %s.\n", c.weights, model), 0o600); err != nil {
		c.t.Fatal(err)
	}
	c.ollama(entry, "create", model, "-f", modelfile)
}

// ollama runs one of Ollama's commands through a node.
func (c *oldCluster) ollama(entry *member, args ...string) {
	c.t.Helper()
	if text, err := runOllama(c.t, entry, args...); err != nil {
		c.t.Fatalf("ollama %v through %s: %v\n%s", args, entry.name, err, text)
	}
}

// command runs a command of the node's own release there.
func (c *oldCluster) command(entry *member, line string) {
	c.t.Helper()
	cmd := exec.Command(cmp.Or(entry.executable, binary), append(strings.Fields(line), "--api", entry.url)...)
	cmd.Env = append(os.Environ(), "HOME="+homeDir(c.t))
	if text, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("%s on %s: %v\n%s", line, entry.name, err, text)
	}
}
