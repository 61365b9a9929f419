//go:build linux

package windows

import (
	"archive/zip"
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// twoNodes is a PC that runs `ollamamax serve`, and a Linux node.
type twoNodes struct {
	pc   *windowsPC
	nas  *linuxNAS
	node *program // the PC's
}

// Each step builds on the earlier ones.
func TestAPCWorksBesideALinuxNode(t *testing.T) {
	pc := newPC(t)
	c := &twoNodes{pc: pc, nas: newNAS(t, pc)}
	pc.background(t, "OLLAMA_NUM_PARALLEL=2", ollamaExe, "serve")
	pc.await(t, ollamaURL+"/api/tags")
	// With standby, a KV cache is saved even if it gains less than a second. The gain must still exceed the time of the save.
	pc.write(t, downloads+`\config.yaml`, mirrorSettings+"  check_every: 2s\nprompt_cache: {standby: true}\n")

	for _, step := range []struct {
		name string
		play func(t *testing.T)
	}{
		{"mDNS", c.findEachOther},
		{"join", c.join},
		{"replication to the PC", c.replicateToPC},
		{"create and replication from the PC", c.createOnPC},
		{"pull", c.pull},
		{"status, doctor, report and selftest", c.diagnose},
		{"repair", c.repair},
		{"a long prompt", c.readLongPrompt},
		{"KV cache", c.restoreCache},
		{"reranking", c.rerank},
		{"restart", c.restart},
		{"failover", c.failOver},
	} {
		if !t.Run(step.name, step.play) {
			return
		}
	}
}

func (c *twoNodes) findEachOther(t *testing.T) {
	c.node = c.pc.serve(t, "--config", "config.yaml")

	// A node that is alone announces itself once it has a join token.
	eventually(t, "the PC creates a token", func() bool { return c.pc.ollamamax(t, "token", "create").status == 0 })
	c.nas.token(t)
	for _, m := range []*machine{c.pc.machine, c.nas.machine} {
		eventually(t, "each node has heard of the other", func() bool {
			return gjson.Get(m.get(nodeURL+"/api/v1/cluster/status").body, "pending.#").Int() == 1
		})
	}
}

func (c *twoNodes) join(t *testing.T) {
	c.node.kill()
	c.node = c.pc.serve(t, "--config", "config.yaml", "--join", c.nas.token(t))
	c.pc.awaitReady(t, "nas")
	if node := c.nas.awaitReady(t, pcName); node.OS != "windows" || node.Portable {
		t.Errorf("got %+v, want a desktop with Windows", node.Machine)
	}

	// Wine turns an access list into a mode.
	key, err := os.Stat(c.pc.path(profile + `\.ollamamax\identity.key`))
	check(t, err)
	if key.Mode()&0o007 != 0 {
		t.Errorf("the node's key has the mode %v, want one that others cannot read", key.Mode())
	}
}

func (c *twoNodes) replicateToPC(t *testing.T) {
	c.nas.create(t, "story", enginePart("sentence.gguf"))
	c.pc.awaitReplicas(t, "story", "nas")
	wantAnswerFrom(t, "nas", c.pc.generate(nodeURL, "story"))

	c.pc.ollamamax(t, "place", "story", "--replicas", "2").succeeded(t)
	c.pc.awaitReplicas(t, "story", pcName, "nas")
	wantAnswerFrom(t, "", c.pc.generate(ollamaURL, "story"))
}

func (c *twoNodes) createOnPC(t *testing.T) {
	gguf := toyModel(t, tinymodel.Spec{Name: "noise", Layers: 2, Width: 128, Context: 8192})
	c.pc.create(t, ollamaURL, "noise", gguf, "PARAMETER num_thread 1")
	c.nas.awaitReplicas(t, "noise", pcName)
	wantAnswerFrom(t, pcName, c.nas.generate(nodeURL, "noise"))

	c.pc.create(t, nodeURL, "shared", gguf, "SYSTEM Be brief.")
	c.pc.awaitReplicas(t, "shared", pcName, "nas")
	wantAnswerFrom(t, "", c.nas.generate(ollamaURL, "shared"))
}

func (c *twoNodes) pull(t *testing.T) {
	c.nas.publish(t, "pulled", enginePart("noise.gguf"))
	c.pc.ollama(t, nodeURL, "pull", "pulled").succeeded(t, "success")
	c.pc.awaitReplicas(t, "pulled", pcName, "nas")
	if !c.pc.exists(blobPath(readFile(t, enginePart("noise.gguf")))) {
		t.Error("the PC's Ollama lacks the weights")
	}
}

func (c *twoNodes) diagnose(t *testing.T) {
	c.pc.ollamamax(t, "status").succeeded(t, pcName, "nas")
	c.pc.ollamamax(t, "doctor").succeeded(t, pcName+": reachable from nas", "mDNS")
	c.pc.ollamamax(t, "selftest", "story").succeeded(t, pcName+"  prompt       passed", " 0 failed")

	c.pc.ollamamax(t, "report", "my report.zip").succeeded(t)
	archive, err := zip.OpenReader(c.pc.path(downloads + `\my report.zip`))
	check(t, err)
	defer archive.Close()
	if !slices.ContainsFunc(archive.File, func(file *zip.File) bool { return strings.Contains(file.Name, "log") }) {
		t.Errorf("the report has %d files, and none is a log", len(archive.File))
	}
}

func (c *twoNodes) repair(t *testing.T) {
	intact := readFile(t, enginePart("noise.gguf"))
	corrupted := bytes.Clone(intact)
	corrupted[len(corrupted)/2] ^= 0xff
	writeFile(t, c.pc.path(blobPath(intact)), corrupted)

	// The PC has pulled the model, so it has the original, which is repaired only on request.
	eventually(t, "the node reports the change", func() bool { return strings.Contains(c.pc.get(nodeURL+"/api/v1/faults").body, "original_changed") })
	c.pc.ollamamax(t, "repair", "pulled").succeeded(t)
	if !bytes.Equal(readFile(t, c.pc.path(blobPath(intact))), intact) {
		t.Error("the weights are still corrupted")
	}
	c.pc.awaitReplicas(t, "pulled", pcName, "nas")
}

// longChat has a prompt of 3,000 tokens for the model that only the PC has. Each byte is a token.
var longChat = fmt.Sprintf(`{"model":"noise","stream":false,"options":{"num_predict":8,"temperature":0},"messages":[{"role":"user","content":%q}]}`,
	strings.Repeat("Leaves float. ", 215))

func (c *twoNodes) readLongPrompt(t *testing.T) {
	got := c.pc.post(nodeURL+"/api/chat", longChat)
	if tokens := gjson.Get(got.body, "prompt_eval_count").Int(); tokens < 3000 {
		t.Errorf("the model has read %d tokens, want all 3,000: %+v", tokens, got)
	}
}

func (c *twoNodes) restoreCache(t *testing.T) {
	// The command only creates a folder and a setting, which the node finds within 15 s.
	c.pc.ollamamax(t, "cache", "on").succeeded(t)
	eventually(t, "the node has turned the KV cache on", func() bool { return c.pc.viewOf(pcName).PromptCache != nil })

	c.pc.ollamamax(t, "stop", "noise").succeeded(t)
	first := c.pc.post(nodeURL+"/api/chat", longChat)
	eventually(t, "the node has saved the KV cache", func() bool {
		saved := c.pc.viewOf(pcName).PromptCache
		return saved != nil && saved.Files > 0
	})

	c.pc.ollamamax(t, "stop", "noise").succeeded(t)
	eventually(t, "the model is unloaded", func() bool { return !strings.Contains(c.pc.get(ollamaURL+"/api/ps").body, "noise") })
	second := c.pc.post(nodeURL+"/api/chat", longChat)
	isSame := gjson.Get(first.body, "message.content").Str == gjson.Get(second.body, "message.content").Str
	if !isSame || gjson.Get(second.body, "prompt_eval_cached_count").Int() < 2900 {
		t.Errorf("after an unload, got %s, want a cached prompt and the text of %s", second.body, first.body)
	}
}

func (c *twoNodes) rerank(t *testing.T) {
	gguf := filepath.Join(t.TempDir(), "reranker.gguf")
	check(t, tinymodel.WriteReranker(gguf, tinymodel.RerankerSpec{Kind: tinymodel.XLMRoBERTa}))
	c.pc.create(t, ollamaURL, "reranker", gguf)
	eventually(t, "the node knows the reranker", func() bool {
		return gjson.Get(c.pc.get(nodeURL+"/api/v1/models").body, `models.#(name=="reranker:latest").reranker`).Bool()
	})

	queries, documents := tinymodel.RerankerExamples()
	got := c.pc.post(nodeURL+"/v1/rerank", fmt.Sprintf(`{"model":"reranker","query":%q,"documents":[%q,%q]}`, queries[0], documents[0], documents[1]))
	wantAnswerFrom(t, pcName, got)
	if scores := gjson.Get(got.body, "results.#.relevance_score").Array(); len(scores) != 2 || scores[0].Num <= scores[1].Num {
		t.Errorf("got %s, want two different scores, the best first", got.body)
	}
}

// restart also gives the PC a GPU, which a node looks for when it starts.
func (c *twoNodes) restart(t *testing.T) {
	before := c.nas.viewOf(pcName)
	c.pc.write(t, `C:\windows\system32\nvidia-smi.bat`, "@echo GPU-1, NVIDIA GeForce RTX 4090, 24564, 23000, 3, 41\r\n")
	c.node.kill()
	c.node = c.pc.serve(t, "--config", "config.yaml")

	eventually(t, "the same node is back, and has the GPU", func() bool {
		after := c.nas.viewOf(pcName)
		return after.ID == before.ID && len(after.Accelerators) == 1 && strings.Contains(after.Accelerators[0].Name, "RTX 4090")
	})
	c.pc.awaitReady(t, "nas")
	c.pc.awaitReady(t, pcName)
}

func (c *twoNodes) failOver(t *testing.T) {
	// With the weight 0, the PC begins no response, but may resume one.
	c.pc.write(t, downloads+`\weighted.yaml`, mirrorSettings+"schedule: {policy: weighted, weights: {"+pcName+": 0}}\n")
	c.node.kill()
	c.node = c.pc.serve(t, "--config", "weighted.yaml")
	c.pc.awaitReady(t, pcName)
	c.pc.awaitReady(t, "nas")
	c.pc.awaitReplicas(t, "pulled", pcName, "nas")

	body := `{"model":"pulled","prompt":"Hello","options":{"num_predict":1500,"temperature":0}}`
	stream, err := c.pc.client.Post(nodeURL+"/api/generate", "application/json", strings.NewReader(body))
	check(t, err)
	defer stream.Body.Close()
	if node := stream.Header.Get("X-Ollamamax-Node"); node != "nas" {
		t.Fatalf("the response begins with %s on %q, want nas", stream.Status, node)
	}

	c.nas.powerOff()
	var last string
	for lines := bufio.NewScanner(stream.Body); lines.Scan(); {
		last = lines.Text()
	}
	if !gjson.Get(last, "done").Bool() || gjson.Get(last, "error").Exists() {
		t.Errorf("the response ends with %s, want its regular end", last)
	}
	if loaded := c.pc.get(ollamaURL + "/api/ps").body; !strings.Contains(loaded, "pulled") {
		t.Errorf("the PC's Ollama has loaded %s, want the model whose response it has finished", loaded)
	}

	c.node.kill()
	c.node = c.pc.serve(t, "--config", "config.yaml")
	c.pc.awaitReady(t, pcName)
	wantAnswerFrom(t, pcName, c.pc.generate(nodeURL, "story"))
}

// wantAnswerFrom checks which node has served a response. The name is "" for a response of Ollama itself.
func wantAnswerFrom(t *testing.T, node string, got response) {
	t.Helper()
	if got.status != http.StatusOK || got.node != node {
		t.Fatalf("got %+v, want status 200 from %q", got, node)
	}
}
