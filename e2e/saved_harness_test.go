package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
)

// saver is a node that supervises a real Ollama with room for long prompts. The label "is" has its name.
func saver(t *testing.T, name, settings string) *member {
	t.Helper()
	m := realMember(t, name)
	m.env = []string{"OLLAMA_CONTEXT_LENGTH=8192", "OLLAMA_FLASH_ATTENTION=0", "LLAMA_ARG_FLASH_ATTN=off"} // see exact
	m.args = append(m.args, "--config", configured(t, fmt.Sprintf("node: {labels: {is: %s}}\n%s%s", name, unfrozen, settings)))
	return m
}

// command runs a command of ollamamax on the member's machine.
func (m *member) command(t *testing.T, words string) {
	t.Helper()
	line := slices.Concat([]string{"HOME=" + homeDir(t), binary}, strings.Fields(words), []string{"--api", m.url})
	if m.machine != "" {
		line = slices.Insert(line, 1, "nsenter", "-t", m.machine, "-n")
	}
	outputOf(t, "env", line...)
}

// share makes the model m of a file, and waits until all members have it.
func (c testCluster) share(t *testing.T, file string) {
	t.Helper()
	create(t, c[0].url, "m", file)
	c[0].command(t, "place m --replicas all")
	for _, m := range c {
		eventually(t, m.name+" knows that all have the model", func() bool {
			return !slices.ContainsFunc(c, func(other *member) bool { return len(nodeOf(t, m, other.name).Models) == 0 })
		})
	}
}

// longChat is a conversation with a long first message.
type longChat struct {
	t        *testing.T
	messages []map[string]string
	header   []string
	asked    int
}

// newLongChat begins with so many bytes of words, which the seed chooses.
func newLongChat(t *testing.T, seed uint64, bytes int) *longChat {
	words := strings.Fields("the a machine cluster model answer prompt disk reads writes keeps loses slow quick every other and or but when")
	random, text := rand.New(rand.NewPCG(seed, 0)), fmt.Sprint("Notes ", seed, ":")
	for len(text) < bytes {
		text += " " + words[random.IntN(len(words))]
	}
	return &longChat{t: t, messages: []map[string]string{{"role": "user", "content": text[:bytes] + ". What are these notes about?"}}}
}

// longReply is a response in a longChat.
type longReply struct {
	text, node     string
	first          time.Duration // until the first token
	load, reading  time.Duration // as the engine tells
	tokens, cached int           // of the prompt
	listed         api.Request
}

// ask sends the conversation as it is. on is the machine that must answer, or "".
func (c *longChat) ask(entry *member, on string) (r longReply) {
	c.t.Helper()
	body, _ := json.Marshal(map[string]any{"model": "m", "messages": c.messages, "options": map[string]any{"temperature": 0, "num_predict": 12}})
	request, err := http.NewRequestWithContext(c.t.Context(), "POST", entry.url+"/api/chat", strings.NewReader(string(body)))
	if err != nil {
		c.t.Fatal(err)
	}
	id := fmt.Sprint("chat-", rand.Uint64())
	request.Header.Set("X-Request-Id", id)
	if on != "" {
		request.Header.Set("X-Require-Label", "is="+on)
	}
	for pair := range slices.Chunk(c.header, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	sent := time.Now()
	resp, err := client.Do(request)
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	var last gjson.Result
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		last = gjson.Parse(lines.Text())
		if r.text += last.Get("message.content").Str; r.first == 0 && r.text != "" {
			r.first = time.Since(sent)
		}
	}
	if !last.Get("done").Bool() {
		c.t.Fatalf("the answer ends with %d %s", resp.StatusCode, last.Raw)
	}
	r.load, r.reading = time.Duration(last.Get("load_duration").Int()), time.Duration(last.Get("prompt_eval_duration").Int())
	r.tokens, r.cached = int(last.Get("prompt_eval_count").Int()), int(last.Get("prompt_eval_cached_count").Int())
	eventually(c.t, "the request is listed as done", func() bool {
		_, text := ask(c.t, "GET", entry.url+"/api/v1/requests?recent=true", "")
		return json.Unmarshal([]byte(gjson.Get(text, `requests.#(id=="`+id+`")`).Raw), &r.listed) == nil && r.listed.State == api.RequestDone
	})
	r.node = r.listed.Node
	return r
}

// turn asks, and prepares the next turn.
func (c *longChat) turn(entry *member, on string) longReply {
	c.t.Helper()
	r := c.ask(entry, on)
	c.asked++
	c.messages = append(c.messages, map[string]string{"role": "assistant", "content": r.text},
		map[string]string{"role": "user", "content": fmt.Sprint("Name thing number ", c.asked, ".")})
	return r
}

// wasRestored reports whether both the node and the engine say that most of the prompt came from a file.
func (r longReply) wasRestored() bool { return r.listed.Restored != nil && r.cached > r.tokens*8/10 }

// savedFiles returns the caches on a member's disk.
func savedFiles(t *testing.T, m *member) (files []string) {
	t.Helper()
	notes, err := filepath.Glob(filepath.Join(m.dataDir, "prompts", "omx-*.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, note := range notes {
		file := strings.TrimSuffix(note, ".json") + ".cache"
		if _, err := os.Stat(file); err == nil {
			files = append(files, file)
		}
	}
	return files
}

// awaitSaved waits until a member has a file with at least so many tokens, and the entry node knows of a file there.
func awaitSaved(t *testing.T, entry, m *member, tokens int) (file string) {
	t.Helper()
	eventually(t, fmt.Sprint(m.name, " has saved ", tokens, " tokens"), func() bool {
		for _, file = range savedFiles(t, m) {
			note, _ := os.ReadFile(strings.TrimSuffix(file, ".cache") + ".json")
			if told := nodeOf(t, entry, m.name).PromptCache; told != nil && told.Files > 0 && int(gjson.GetBytes(note, "tokens").Int()) >= tokens {
				return true
			}
		}
		return false
	})
	return file
}

// unload has all engines unload the model m.
func (c testCluster) unload(t *testing.T) {
	t.Helper()
	if code, text := ask(t, "POST", c[0].url+"/api/generate", `{"model":"m","keep_alive":0}`); code != 200 {
		t.Fatalf("unload: %d %s", code, text)
	}
	for _, m := range c {
		eventually(t, m.name+" has no model loaded", func() bool { return len(nodeOf(t, c[0], m.name).Loaded) == 0 })
	}
}

// spoil changes the bytes of a file.
func spoil(t *testing.T, file string, change func([]byte) []byte) {
	t.Helper()
	data, err := os.ReadFile(file)
	if err == nil {
		err = os.WriteFile(file, change(data), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// withHole zeroes 3 % of a file. llama.cpp takes such a file, and writes another text.
func withHole(data []byte) []byte {
	clear(data[len(data)/2:][:len(data)*3/100])
	return data
}
