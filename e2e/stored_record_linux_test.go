package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// storedFacts is the file found.json of a release: what the release itself said about the cluster in data.tar.gz.
type storedFacts struct {
	At time.Time `json:"at"`
	// Shown has parts of the output of commands, by "COMMAND | PART".
	Shown map[string]json.RawMessage `json:"shown"`
	// The tokens and keys open nothing but that cluster.
	Token        string `json:"token"`
	RevokedToken string `json:"revoked_token"`
	Key          string `json:"key,omitempty"`
	RevokedKey   string `json:"revoked_key,omitempty"`
	// Engines says that studio has added engines.
	Engines bool `json:"engines,omitempty"`
	// Consents are the confirmations of updates in the State.
	Consents json.RawMessage `json:"consents,omitempty"`
	// CreatorKey is the API key that has created the model signed. Releases before 0.9.0 have none.
	CreatorKey string `json:"creator_key,omitempty"`
	// State has the parts of the State that no command prints in full. Releases before 0.11.0 have none.
	State json.RawMessage `json:"state,omitempty"`
}

// lasting has the parts of each command's output that a restart must not change. They leave out the user guest, whose key and
// invitation expire.
var lasting = map[string]string{
	"status":          "cluster_id",
	"nodes":           `nodes.#.{id,name,state,sharing,"copies":models.#(copied_from)#.{name,copied_from}}`,
	"models":          `models.#.{name,wanted,"replicas":replicas.#.{node,digest,size}}`,
	"key list":        `keys.#(user!="guest")#`,
	"user list":       `users.#(name!="guest")#`,
	"usage":           "usage.#.{user,key,client,model,requests,prompt_tokens,output_tokens,took}",
	"audit":           "entries",
	"audit --refused": "entries",
	"config get":      "values",
	wholeHistory:      "{total,entries}",
	"engine list": `engines.#(name!="main")#.{node,name,address,models,"kind":engine.kind,` +
		`"reserve":engine.reserve.{daily_tokens,max_wait_seconds,timeout_seconds}}`,
}

// wholeHistory lists the same requests on any day.
const wholeHistory = "history --since 2000-01-01 --until 2100-01-01"

// storedSettings keep the request history for fifty years, so that it never expires in a later test.
const storedSettings = `
node: {name: studio, data_dir: /mnt/studio, labels: {zone: cellar}}
api: {max_connections: 500}
p2p: {mdns: false}
cluster: {voters: 3}
engine: {slots: 2}
engines:
- {name: spare, url: "http://127.0.0.1:5009", kind: openai, slots: 2, reserve: true, daily_tokens: 5000, max_wait: 5s, timeout: 1m}
gateway: {timeouts: {header: 20s}, resume: {drain_grace: 45s}}
schedule: {policy: weighted, weights: {tower: 2}}
models: {replicas: 1, mirror: "http://127.0.0.1:5000", disk_reserve_bytes: 1000, check_every: 48h}
history: {age: 18250d}
`

// TestRecordWhatIsStored uses a cluster of the program under test, and keeps all that it wrote.
func TestRecordWhatIsStored(t *testing.T) {
	testenv.Tier(t, "e2e")
	release := toRecord(t)
	registry := registrytest.New(t.TempDir())
	for _, model := range []string{"shared", "pinned", "personal", "deleted"} {
		if _, err := registry.Add(model, []byte("the weights of "+model), []byte(`{"model_format":"gguf"}`)); err != nil {
			t.Fatal(err)
		}
	}
	r := newRoom(t, registry)
	r.must("sh", "-c", `echo "$1" >/mnt/short.yaml && "$0" config show --config /mnt/short.yaml >/mnt/settings.yaml`, binary, storedSettings)

	// The owner can set this with a command only if the file does not.
	r.must("sed", "-i", "/^  share: /d", "/mnt/settings.yaml")

	facts := storedFacts{Shown: map[string]json.RawMessage{}}
	r.addMachines(&facts)
	r.addModels()
	r.addUpdatedModel(registry)
	r.addUsers(&facts)
	r.addExpiringKeys()
	r.addEndedSession(facts.Key)
	r.addCreatedModel(&facts)
	r.addCopiedModel()
	r.addEngines(&facts)
	r.addClusterSettings()
	r.at("studio", "backup /mnt/backup.json")
	r.until("mini is drained", func() bool { return r.shows("studio", "nodes", `nodes.#(name=="mini").state`).Str == "drained" })
	for command, part := range lasting {
		facts.Shown[command+" | "+part] = json.RawMessage(r.shows("studio", command, part).Raw)
	}
	facts.At = time.Now().UTC()
	r.stop()
	r.readState(func(s *cluster.State) {
		facts.Consents = consentsIn(t, s)
		facts.State = unprintedIn(t, s)
	})
	if string(facts.Consents) == "null" {
		t.Fatal("the State has no confirmation, want that of the model updated")
	}
	for _, field := range []string{"account", "expires_at", "key_expires_at", "sessions", "source", "stays", "counted", "resolved"} {
		if !strings.Contains(string(facts.State), `"`+field+`":`) {
			t.Fatalf("got the State %s, want it to have the field %s", facts.State, field)
		}
	}

	// The archive keeps the exact time of each file. The cluster knows its own replicas by that.
	r.must(append(strings.Fields("tar -C /mnt --format=posix --numeric-owner -czf /mnt/data.tar.gz"), roomNodes...)...)
	for _, name := range []string{"data.tar.gz", "settings.yaml", "backup.json"} {
		if content, err := os.ReadFile(filepath.Join(r.dir, name)); err == nil {
			writeRecord(t, release, name, string(content))
		}
	}
	found, err := json.MarshalIndent(facts, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	writeRecord(t, release, "found.json", string(found)+"\n")
}

func firstWord(text string) string { return strings.Fields(text)[0] }

// addMachines makes a cluster that was recovered, and so has a snapshot. One machine is removed, and one is drained.
func (r *room) addMachines(facts *storedFacts) {
	r.start("studio")
	r.settled("studio")
	facts.RevokedToken = firstWord(r.at("studio", "token create --ttl 720h"))
	r.at("studio", "token revoke "+r.shows("studio", "token list", "tokens.0.id").Str)
	facts.Token = firstWord(r.at("studio", "token create --ttl 720h"))
	r.addChangedKey("agent")
	r.stop()
	r.must(binary, "recover", "--data-dir", "/mnt/studio")
	r.start("studio")
	members := []string{"studio"}
	for _, name := range []string{"tower", "mini", "gone"} {
		r.settled(members...)
		r.start(name, "--join", firstWord(r.at("studio", "token create")))
		members = append(members, name)
	}
	r.settled(members...)
	r.at("studio", "remove gone")
	r.at("studio", "drain mini")
}

// addModels leaves a replica of "shared" on tower that is the cluster's, and a replica of "personal" that is a user's.
func (r *room) addModels() {
	r.at("studio", "pull shared --replicas 2 --nodes studio,tower")
	r.at("studio", "pull pinned --nodes studio")
	r.at("studio", "place pinned --pin --preload --label zone=cellar")
	r.must("curl", "-sf", "http://"+roomAPI("tower")+"/api/pull", "-d", `{"model":"personal"}`) // as `ollama pull` there
	r.at("tower", "place personal --nodes tower")
	r.at("studio", "pull deleted --nodes studio")
	r.at("studio", "rm deleted")
	r.until("studio lists the models", func() bool {
		return r.shows("studio", "models", "models.#.replicas.#.node|@ugly").Raw == `[["tower"],["studio"],["studio","tower"]]`
	})
}

// addUpdatedModel confirms an update that replaces a model that a user created.
func (r *room) addUpdatedModel(registry *registrytest.Registry) {
	const replicas = `models.#(name=="updated:latest").replicas`
	r.must("curl", "-sf", "http://"+roomAPI("tower")+"/api/copy", "-d", `{"source":"personal","destination":"updated"}`)
	r.at("tower", "place updated --nodes tower")
	r.until("studio lists the user's replica", func() bool { return r.shows("studio", "models", replicas+".#").Int() == 1 })
	old := r.shows("studio", "models", replicas+".0.digest").Str

	if _, err := registry.Add("updated", []byte("newer weights"), []byte(`{"model_format":"gguf"}`)); err != nil {
		r.t.Fatal(err)
	}
	r.at("studio", "update updated --yes")
	r.until("tower has the only replica, in the new version", func() bool {
		now := r.shows("studio", "models", replicas).Array()
		return len(now) == 1 && now[0].Get("node").Str == "tower" && now[0].Get("digest").Str != old
	})
}

// consentsIn returns the confirmations of the model updated, as JSON.
func consentsIn(t *testing.T, s *cluster.State) json.RawMessage {
	t.Helper()
	consents, err := json.Marshal(s.Models["updated:latest"].Replaces)
	if err != nil {
		t.Fatal(err)
	}
	return consents
}

// unprintedIn returns the keys with their accounts, the ended sessions, and the models with their sources, as JSON.
func unprintedIn(t *testing.T, s *cluster.State) json.RawMessage {
	t.Helper()
	parts, err := json.Marshal(map[string]any{"keys": s.Keys, "sign_outs": s.SignOuts, "models": s.Models})
	if err != nil {
		t.Fatal(err)
	}
	return parts
}

// addClusterSettings sets a number, entries of maps, a value for one node, and one that only a machine's owner may set.
func (r *room) addClusterSettings() {
	r.at("studio", "config set gateway.queue.max 500")
	r.at("tower", "config set schedule.aliases.gpt-4o pinned,shared")
	r.at("studio", "config set node.labels.rack top --node tower")
	r.at("studio", "config set schedule.think.gpt-4o false")
	r.at("tower", "config set models.share true")
	r.until("tower shares its models", func() bool { return r.shows("studio", "nodes", `nodes.#(name=="tower").sharing`).Exists() })
}

// addExpiringKeys gives the user guest a key that expires, and an invitation to another such key.
func (r *room) addExpiringKeys() {
	r.at("studio", "key change "+firstWord(r.at("studio", "key create --name guest"))+" --expires 90d")
	r.at("studio", "invite guest --expires 90d --address http://studio:11435")
}

// addEndedSession signs in with an API key, and signs out again.
func (r *room) addEndedSession(key string) {
	post := func(route, credential string) string {
		return r.must("curl", "-sS", "--fail-with-body", "http://"+roomAPI("studio")+"/api/v1/auth/"+route,
			"-H", "Authorization: Bearer "+credential, "--json", "{}")
	}
	post("logout", gjson.Get(post("login", key), "token").Str)
}

// addChangedKey makes a key with a priority, and changes its permissions.
func (r *room) addChangedKey(name string) {
	key := firstWord(r.at("studio", "key create --priority low --no-reserve --name "+name))
	r.at("studio", "key change "+key+" --priority high --limit 50/m")
}

// addUsers makes keys of several kinds, and uses them.
func (r *room) addUsers(facts *storedFacts) {
	facts.Key = firstWord(r.at("studio", "key create --name open-webui --models shar* --limit 600/m --limit 5000/d"))
	r.addChangedKey("batch")
	r.at("tower", "key create --name backups --role administrator")
	facts.RevokedKey = firstWord(r.at("studio", "key create --name old-script --role operator"))
	r.at("studio", "key revoke "+facts.RevokedKey)
	r.must("sh", "-c", "echo ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB"+strings.Repeat("x", 42)+" >/mnt/id.pub")
	r.at("studio", "key add laptop /mnt/id.pub --role operator")
	for _, node := range []string{"studio", "tower"} {
		for _, key := range []string{facts.Key, facts.Key, facts.RevokedKey} {
			r.must("curl", "-s", "http://"+roomAPI(node)+"/api/generate", "-H", "Authorization: Bearer "+key,
				"-d", `{"model":"shared","prompt":"Hello","stream":false}`)
		}
		if _, err := r.try(roomCommand(node, "drain tower --token "+facts.Key)...); err == nil { // for the audit
			r.t.Fatal("a user has drained a machine")
		}
	}
}
