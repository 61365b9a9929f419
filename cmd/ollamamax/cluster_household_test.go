package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// household is a cluster of a pc and a mac with Ollama, and a nas without one. Its users are alice and bob.
type household struct {
	*testing.T
	cluster *clustertest.Cluster
	keys    map[string]string  // by user
	laptops map[string]*laptop // by entry node and user
	header  http.Header        // is added to each request
	seed    uint64             // of the last weights that were written
}

const (
	// takenPort stands for port 11434, on which the fake Ollamas listen themselves.
	takenPort = "127.0.0.1:11400"
	// replicating is the time in which new models get their replicas.
	replicating = 20 * time.Second
	// settling is the time in which a cluster does all that follows from a command. It outlasts the pause of removals after a create.
	settling = 70 * time.Second
)

func startHousehold(t *testing.T, c *clustertest.Cluster, options ...clustertest.Option) *household {
	h := &household{T: t, cluster: c, keys: map[string]string{}, laptops: map[string]*laptop{}}
	setUp := func(s *clustertest.Setup) {
		s.Config.Node.Name = []string{"pc", "mac", "nas"}[s.Index]
		s.Config.Node.AlwaysOn = "on"
		s.Config.API.Listen = ":11435"
		s.Config.API.OllamaListen = takenPort
		s.Config.Models.Mirror = c.Registry().URL
		s.Engine.Folder = filepath.Join(s.Dir, "models")
	}
	withoutOllama := func(s *clustertest.Setup) { s.Config.Engine.Kind, s.Config.Engine.URL = "none", "" }
	c.Start(3, append([]clustertest.Option{setUp, clustertest.Only("nas", withoutOllama)}, options...)...)

	// Only pc has the base of the originals, so that it is the one that creates them. Both machines have the source of later versions.
	h.write(h.folder("pc"), "base", h.newSeed())
	source := h.newSeed()
	h.write(h.folder("pc"), "source", source)
	h.write(h.folder("mac"), "source", source)

	for _, user := range []string{"alice", "bob"} {
		var key api.Key
		h.must(c.Node("pc").API().Call(t.Context(), "POST", "/api/v1/keys", api.KeyRequest{User: user, Role: "admin"}, &key))
		h.keys[user] = key.Key
	}
	c.Await("the nas to see the base", func() bool { return heldBy(c.Node("nas"), "base") == "pc" })
	return h
}

func (h *household) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *household) folder(node string) string { return h.cluster.Node(node).Config.Engine.ModelsDir }

func (h *household) newSeed() uint64 {
	h.seed++
	return h.seed
}

// write puts a model into a folder, as a command that is sent directly to an Ollama does.
func (h *household) write(dir, model string, seed uint64) {
	h.Helper()
	_, err := enginetest.WriteModel(dir, model, 1<<10, seed)
	h.must(err)
}

// publish gives the registry a new version of a model, and returns the seed of its weights. The files of earlier versions stay.
func (h *household) publish(model string) (seed uint64) {
	h.Helper()
	seed = h.newSeed()
	h.write(h.cluster.Registry().Dir, model, seed)
	return seed
}

// origin says how a model has come to pc.
type origin string

const (
	replicated        origin = "a replica"
	pulledHere        origin = "a pulled model"
	updatedOwn        origin = "a pulled model that the registry has lost"
	imported          origin = "an imported model"
	derived           origin = "a model derived with FROM"
	olderVersion      origin = "an older version of the registry's"
	createdHere       origin = "a model created there"
	createdWithoutKey origin = "a model created there on port 11434"
	createdForPeer    origin = "a model created through the nas"
	pulledForAll      origin = "a model pulled for the cluster"
	createdForAll     origin = "a model created for the cluster"
)

var allOrigins = []origin{
	replicated, pulledHere, updatedOwn, imported, derived, olderVersion, createdHere, createdWithoutKey, createdForPeer, pulledForAll,
	createdForAll,
}

// isReplicated reports whether the mac gets a replica of such a model.
func (o origin) isReplicated() bool { return o != imported && o != derived && o != olderVersion }

// owner returns the machine whose commands the model on pc follows, or "" for the cluster.
func (o origin) owner() string {
	if owner, isManaged := map[origin]string{replicated: "mac", createdForPeer: "nas", pulledForAll: "", createdForAll: ""}[o]; isManaged {
		return owner
	}
	return "pc"
}

// creators says how a model was created, for the origins of created models.
var creators = map[origin]struct {
	way         wayIn
	entry, user string
}{
	createdHere:       {onNodesPort, "pc", "alice"},
	createdWithoutKey: {onOllamasPort, "pc", ""},
	createdForPeer:    {onNodesPort, "nas", "alice"},
	createdForAll:     {atClusterName, "pc", "alice"},
}

// give does what a user does to get a model of this origin on pc.
func (h *household) give(o origin, model string) {
	h.Helper()
	var result commandResult
	switch o {
	case replicated:
		h.publish(model)
		result = h.send(onOllamasPort, "mac", "", pullIt, model)
	case pulledHere:
		h.publish(model)
		result = h.send(onOllamasPort, "pc", "", pullIt, model)
	case pulledForAll:
		h.publish(model)
		result = h.send(withCLI, "mac", "alice", pullIt, model)
	case updatedOwn:
		h.give(olderVersion, model)
		h.cluster.Await("pc to list "+model, func() bool { return heldBy(h.cluster.Node("pc"), model) == "pc" })
		h.publish(model)
		result = h.send(onOllamasPort, "pc", "", pullIt, model)
		h.withdraw(model)
	case imported:
		h.write(h.folder("pc"), model, h.newSeed())
	case derived:
		h.give(imported, model)
		h.must(enginetest.SetParent(h.folder("pc"), model, "base"))
	case olderVersion:
		h.write(h.folder("pc"), model, h.publish(model))
	default:
		by := creators[o]
		body := map[string]string{"model": model, "from": "base", "system": "the work on " + model}
		result = h.call(by.way, by.entry, by.user, "POST", "/api/create", body)
	}

	if result.hasFailed {
		h.Fatalf("make %s: got %s, want success", o, result)
	}
}

// withdraw deletes the weights of a model from the registry, which then cannot confirm that it has served them.
func (h *household) withdraw(model string) {
	dir := h.cluster.Registry().Dir
	manifest, err := os.ReadFile(filepath.Join(dir, libraryFolder, strings.Replace(model, ":", "/", 1)))
	h.must(err)
	h.must(os.Remove(blobFile(dir, gjson.GetBytes(manifest, "layers.0.digest").Str)))
}

// wayIn is how a command reaches its entry node.
type wayIn string

const (
	onOllamasPort  wayIn = "port 11434"
	onNodesPort    wayIn = "port 11435"
	throughConnect wayIn = "connect"
	atClusterName  wayIn = "ollamamax.local:11435"
	atNameOnPort   wayIn = "ollamamax.local:11434"
	withCLI        wayIn = "ollamamax"
	withSavedKey   wayIn = "ollamamax with the saved key"
	inWebUI        wayIn = "web UI"
)

var (
	ollamasWays = []wayIn{onOllamasPort, onNodesPort, throughConnect, atClusterName, atNameOnPort}
	allWays     = append([]wayIn{withCLI, withSavedKey, inWebUI}, ollamasWays...)
)

// modelCommand is a command as it is typed after `ollama` or `ollamamax`.
type modelCommand string

const (
	rmModel           modelCommand = "rm MODEL"
	rmDeclined        modelCommand = "rm MODEL --everywhere"
	rmConfirmed       modelCommand = "rm MODEL --everywhere --yes"
	pullIt            modelCommand = "pull MODEL"
	pullToPC          modelCommand = "pull MODEL --nodes pc"
	createIt          modelCommand = "create MODEL"
	copyToIt          modelCommand = "cp source MODEL"
	updateIt          modelCommand = "update MODEL"
	updateConfirmed   modelCommand = "update MODEL --yes"
	placeOnMac        modelCommand = "place MODEL --nodes mac"
	removeReplicaOnPC modelCommand = "place MODEL --remove pc"
	moveToMac         modelCommand = "place MODEL --also mac, then --remove pc"
	removePC          modelCommand = "remove pc --force"
	pcLeaves          modelCommand = "leave --force"
)

var commandsOf = map[wayIn][]modelCommand{
	onOllamasPort:  {rmModel, pullIt, createIt, copyToIt},
	onNodesPort:    {rmModel, pullIt, createIt, copyToIt},
	throughConnect: {rmModel, pullIt, createIt, copyToIt},
	atClusterName:  {rmModel, pullIt, createIt, copyToIt},
	atNameOnPort:   {rmModel, pullIt, createIt, copyToIt},
	withCLI: {
		rmModel, rmDeclined, rmConfirmed, pullIt, pullToPC, updateIt, updateConfirmed,
		placeOnMac, removeReplicaOnPC, moveToMac, removePC, pcLeaves,
	},
	withSavedKey: {rmModel, rmDeclined, rmConfirmed, pullIt, pullToPC, updateIt, updateConfirmed, placeOnMac, removeReplicaOnPC, removePC},
	inWebUI:      {rmConfirmed, pullIt, updateConfirmed, placeOnMac, removeReplicaOnPC, removePC},
}

// commandResult is what a user sees of a command.
type commandResult struct {
	hasFailed bool
	output    string
}

func (r commandResult) String() string {
	return fmt.Sprintf("%q", r.output[max(0, len(r.output)-300):])
}

// send runs a command to its end.
func (h *household) send(way wayIn, entry, user string, command modelCommand, model string) commandResult {
	h.Helper()
	if command == moveToMac {
		h.send(way, entry, user, "place MODEL --also mac", model)
		h.cluster.Await("a replica of "+model+" on the mac", func() bool {
			return heldBy(h.cluster.Node("pc"), model) == "mac pc" && heldBy(h.cluster.Node(entry), model) == "mac pc"
		})
		command = removeReplicaOnPC
	}

	args := strings.Fields(strings.Replace(string(command), "MODEL", model, 1))
	switch way {
	case withCLI:
		status, output := askNode(h.T, h.cluster.Node(entry), append(args, "--token", h.keys[user])...)
		return commandResult{status != 0, output}
	case withSavedKey:
		l := h.laptop(entry, user)
		h.Setenv("HOME", l.home)
		h.Setenv("USERPROFILE", l.home)
		var out strings.Builder
		status := runPiped(context.WithValue(h.Context(), networkKey{}, l.host), "", &out, args...)
		return commandResult{status != 0, out.String()}
	case inWebUI:
		return h.click(entry, user, command, model)
	}

	switch command {
	case rmModel:
		return h.call(way, entry, user, "DELETE", "/api/delete", map[string]string{"model": model})
	case pullIt:
		return h.call(way, entry, user, "POST", "/api/pull", map[string]string{"model": model})
	case createIt:
		body := map[string]string{"model": model, "from": "source", "system": "another " + model}
		return h.call(way, entry, user, "POST", "/api/create", body)
	}
	return h.call(way, entry, user, "POST", "/api/copy", map[string]string{"source": "source", "destination": model})
}

// click sends the requests that the web UI sends for a command, if its user confirms every dialog.
func (h *household) click(entry, user string, command modelCommand, model string) commandResult {
	h.Helper()
	call := func(method, path string, body any) commandResult {
		return h.call(inWebUI, entry, user, method, path, body)
	}
	path := "/api/v1/models/" + url.PathEscape(model)

	switch command {
	case rmConfirmed:
		shown := gjson.Get(call("GET", path, nil).output, "replicas.#.{node,digest,added_by_user}")
		return call("POST", path+"/delete", map[string]any{"replicas": shown.Value()})
	case pullIt:
		return call("POST", path+"/download", map[string]any{})
	case placeOnMac:
		return call("PUT", path+"/placement", map[string]any{"nodes": []string{"mac"}})
	case removeReplicaOnPC:
		return call("PUT", path+"/placement", map[string]any{"remove": "pc"})
	case removePC:
		return call("DELETE", "/api/v1/nodes/pc?force=true", nil)
	}

	// An update leaves out the replicas that users have created.
	checked := call("GET", "/api/v1/updates?model="+url.QueryEscape(model), nil)
	offered := 0
	var confirmed []api.ConfirmedUpdate
	for _, r := range gjson.Get(checked.output, "models.0.outdated").Array() {
		if r.Get("created").Bool() {
			continue
		}
		offered++
		if r.Get("needs_confirmation").Bool() {
			confirmed = append(confirmed, api.ConfirmedUpdate{Model: model, Node: r.Get("node").Str, Digest: r.Get("digest").Str})
		}
	}
	if offered == 0 {
		return checked
	}
	return call("POST", "/api/v1/updates", map[string]any{"models": []string{model}, "confirmed": confirmed})
}

// call sends one request, and reads the response to its end.
func (h *household) call(way wayIn, entry, user, method, path string, body any) commandResult {
	h.Helper()
	n := h.cluster.Node(entry)
	host := n.Host
	base := n.URL()
	key := h.keys[user]
	switch way {
	case onOllamasPort, atNameOnPort:
		base, key = "http://"+takenPort, ""
	case throughConnect:
		host, base, key = h.laptop(entry, user).host, "http://"+netx.UsualOllama, ""
	}

	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	request, err := http.NewRequestWithContext(h.Context(), method, base+path, strings.NewReader(string(text)))
	h.must(err)
	maps.Copy(request.Header, h.header)
	if way == atClusterName || way == atNameOnPort {
		request.Host = string(way)
	}
	request.Header.Set("Content-Type", "application/json")
	if key != "" {
		request.Header.Set("Authorization", "Bearer "+key)
	}

	response, err := h.cluster.HTTPFrom(host).Do(request)
	h.must(err)
	defer response.Body.Close()
	output, err := io.ReadAll(response.Body)
	h.must(err)
	return commandResult{response.StatusCode >= 400 || strings.Contains(string(output), `{"error"`), string(output)}
}

// laptop is a machine that runs connect, and no node.
type laptop struct {
	host *memnet.Host
	home string
}

// laptop returns the user's laptop whose connect talks to the entry node. The first call starts it.
func (h *household) laptop(entry, user string) *laptop {
	h.Helper()
	name := user + "-at-" + entry
	if l := h.laptops[name]; l != nil {
		return l
	}
	l := &laptop{host: h.cluster.Net.AddHost(name), home: h.TempDir()}
	h.laptops[name] = l

	c, err := connect.Open(h.Context(), connect.Config{
		URL:     h.cluster.Node(entry).URLFromOutside(),
		Key:     h.keys[user],
		DataDir: filepath.Join(l.home, filepath.Base(defaultConnectDir())),
		Network: l.host,
		Log:     slog.New(slog.DiscardHandler),
	})
	h.must(err)
	listener, err := l.host.Listen("tcp", netx.UsualOllama)
	h.must(err)

	var serving sync.WaitGroup
	serving.Go(func() { _ = c.Serve(h.Context(), listener) })
	h.Cleanup(func() {
		serving.Wait()
		c.Close()
	})
	return l
}

// stores has the digests of the models in the Ollamas' folders, by node and name.
type stores map[string]map[string]string

const libraryFolder = "manifests/registry.ollama.ai/library"

// stores reads the Ollamas' folders. A model that lacks one of its files has the digest "damaged".
func (h *household) stores() stores {
	all := stores{}
	for _, node := range []string{"pc", "mac"} {
		dir := h.folder(node)
		files, err := filepath.Glob(filepath.Join(dir, libraryFolder, "*", "*"))
		h.must(err)

		all[node] = map[string]string{}
		for _, file := range files {
			manifest, err := os.ReadFile(file)
			h.must(err)
			name := strings.ToLower(filepath.Base(filepath.Dir(file)) + ":" + filepath.Base(file))
			all[node][name] = "damaged"
			if hasAllFiles(dir, manifest) {
				all[node][name] = fmt.Sprintf("%x", sha256.Sum256(manifest))
			}
		}
	}
	return all
}

// have reports whether any machine has a version under any name.
func (s stores) have(digest string) bool {
	for _, models := range s {
		for _, held := range models {
			if held == digest {
				return true
			}
		}
	}
	return false
}

func hasAllFiles(dir string, manifest []byte) bool {
	for _, digest := range append(gjson.GetBytes(manifest, "layers.#.digest").Array(), gjson.GetBytes(manifest, "config.digest")) {
		data, err := os.ReadFile(blobFile(dir, digest.Str))
		if err != nil || fmt.Sprintf("sha256:%x", sha256.Sum256(data)) != digest.Str {
			return false
		}
	}
	return true
}

func blobFile(dir, digest string) string {
	return filepath.Join(dir, "blobs", strings.Replace(digest, ":", "-", 1))
}
