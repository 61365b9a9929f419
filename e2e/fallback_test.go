package e2e

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// tap stands before an Ollama. It notes the requests' bodies, and stops a stream in its middle while the test wants that.
type tap struct {
	*httptest.Server
	down atomic.Bool // it breaks every connection

	mu    sync.Mutex
	heard []byte
	holds map[string]chan struct{} // by a text in the prompt
}

// heldAfter is the number of lines that a held stream has.
const heldAfter = 12

func newTap(t *testing.T, engine string) *tap {
	p := &tap{holds: map[string]chan struct{}{}}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		out, _ := http.NewRequestWithContext(r.Context(), r.Method, engine+r.URL.Path, bytes.NewReader(body))
		resp, err := loadClient.Do(out)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		defer resp.Body.Close()
		held := p.note(body)
		w.Header().Set("Content-Type", resp.Header.Get("Content-Type"))
		w.WriteHeader(resp.StatusCode)
		lines := bufio.NewReader(resp.Body)
		for n := 0; err == nil; n++ {
			if n == heldAfter && held != nil {
				_ = http.NewResponseController(w).Flush()
				select {
				case <-held:
				case <-r.Context().Done():
				}
			}
			if p.down.Load() {
				panic(http.ErrAbortHandler)
			}
			var line []byte
			line, err = lines.ReadBytes('\n')
			_, _ = w.Write(line)
		}
	}))
	t.Cleanup(p.Close)
	return p
}

func (p *tap) note(body []byte) chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.heard = append(p.heard, body...)
	for text, held := range p.holds {
		if bytes.Contains(body, []byte(text)) {
			return held
		}
	}
	return nil
}

// hold stops the responses to prompts with a text, until release is called.
func (p *tap) hold(text string) (release func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	held := make(chan struct{})
	p.holds[text] = held
	return func() { close(held) }
}

func (p *tap) hasHeard(text string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes.Contains(p.heard, []byte(text))
}

// twoClusters are two clusters with real Ollamas of one slot. Both have the model noise, and the office also has the model sentence.
// At home, pc has the Ollama and entry has the fallback provider.
type twoClusters struct {
	pc, entry, office  *member
	homeTap, officeTap *tap
}

func newTwoClusters(t *testing.T) *twoClusters {
	homeModels, officeModels := t.TempDir(), t.TempDir()
	environment := func(models string) []string { return append(slices.Clip(exact), "OLLAMA_MODELS="+models) }
	h := &twoClusters{entry: fakeMember(t, "door")}
	h.homeTap = newTap(t, startOllamaWith(t, environment(homeModels), "noise"))
	if err := os.CopyFS(officeModels, os.DirFS(homeModels)); err != nil { // made by each, it would be two models
		t.Fatal(err)
	}
	h.officeTap = newTap(t, startOllamaWith(t, environment(officeModels), "sentence"))
	behind := func(name string, engine *tap) *member {
		settings := configured(t, "engine: {slots: 1}\nmodels: {"+quietModels+"}\n"+unfrozen)
		return &member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: []string{"--engine-url", engine.URL, "--config", settings}}
	}
	h.pc, h.office = behind("pc", h.homeTap), behind("office", h.officeTap)
	atOnce(t, map[string]func(*testing.T){
		"home":   func(*testing.T) { form(t, h.pc, h.entry) },
		"office": func(*testing.T) { form(t, h.office) },
	})
	return h
}

// typed runs a command at a member, and returns what it prints.
func typed(t *testing.T, m *member, args ...string) string {
	t.Helper()
	text, code := run(t, append(args, "--api", m.url)...)
	if code != 0 {
		t.Fatalf("%s: %d %s", args, code, text)
	}
	return strings.TrimSpace(text)
}

func expectIn(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("no %q in:\n%s", part, text)
		}
	}
}

// tale returns a prompt for noise whose text is its id.
func tale(id string) prompt { return clienttest.NewPrompt(id, "/api/chat", "noise", id, 40, true) }

// tell sends a tale, and returns when its request meets the condition.
func tell(t *testing.T, m *member, id string, desired func(api.Request) bool) (wait func() reply) {
	t.Helper()
	all := askAll(t.Context(), m.url, []prompt{tale(id)})
	eventually(t, id+" is under way", func() bool { return desired(underWay(t, m)[id]) })
	return func() reply {
		t.Helper()
		r := all()[0]
		if why := r.Incomplete(); why != "" {
			t.Fatalf("%s: %s", id, why)
		}
		return r
	}
}

func heldLocally(r api.Request) bool    { return r.Pieces > 5 && r.Fallback == "" }
func heldAtFallback(r api.Request) bool { return r.Pieces > 5 && r.Fallback != "" }

// waitsBeyondTheLimit is for fallback providers with a max-wait of one second.
func waitsBeyondTheLimit(r api.Request) bool {
	return r.State == api.RequestWaiting && time.Duration(r.Waited) > 1500*time.Millisecond
}

func TestTwoClustersAreEachOthersFallbackProvider(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	h := newTwoClusters(t)
	want := undisturbed(t, h.pc.url, []prompt{tale("cut-at-home"), tale("cut-at-work")})

	// Each adds the other.
	if text, code := run(t, "engine", "add", h.pc.url, "--reserve", "--api", h.entry.url); code == 0 || !strings.Contains(text, "a node of this cluster") {
		t.Errorf("the own cluster as a reserve: %d %s", code, text)
	}
	key := typed(t, h.office, "key", "create", "--name", "home")
	expectIn(t, typed(t, h.entry, "engine", "add", h.office.url, "--reserve", "--name", "work", "--api-key", key, "--max-wait", "1s"),
		"1000000 tokens per day", "sentence")
	if text := typed(t, h.office, "engine", "add", h.pc.url, "--reserve", "--max-wait", "1s"); strings.Contains(text, "sentence") {
		t.Errorf("the office's own model comes back: %s", text)
	}
	barred := []string{"Authorization", "Bearer " + typed(t, h.pc, "key", "create", "--name", "ann", "--no-reserve")}

	// A model that only the office has.
	if _, text := ask(t, "GET", h.pc.url+"/api/tags", "", barred...); strings.Contains(text, "sentence") {
		t.Errorf("a barred key sees %s", text)
	}
	for _, path := range clienttest.Routes {
		code, header, text := askHeader(t, "POST", h.pc.url+path, clienttest.NewPrompt("", path, "sentence", "The", 4, false).Body)
		if code != http.StatusOK || header.Get("X-Ollamamax-Reserve") != "work" {
			t.Errorf("%s: %d %v %s", path, code, header, text)
		}
		if code, text := ask(t, "POST", h.pc.url+path, clienttest.NewPrompt("", path, "sentence", "private", 4, false).Body, barred...); code != 404 {
			t.Errorf("%s with a barred key: %d %s", path, code, text)
		}
	}
	expectIn(t, typed(t, h.pc, "explain", "sentence"), "door/work would serve", "no node has the model")

	// Both are busy. A request falls back only once, and one that may not fall back waits in its own cluster.
	freeHome, freeOffice := h.homeTap.hold("first"), h.officeTap.hold("second")
	first := tell(t, h.pc, "first", heldLocally)
	second := tell(t, h.pc, "second", heldAtFallback)
	private := make(chan int, 1)
	go func() {
		code, _ := ask(t, "POST", h.pc.url+"/api/chat", tale("private").Body, append(barred, "X-Request-Id", "private")...)
		private <- code
	}()
	third := tell(t, h.pc, "third", func(r api.Request) bool { return r.Fallback != "" })
	eventually(t, "the third waits at the office, and the barred one at home", func() bool {
		return slices.ContainsFunc(serving(t, h.office), waitsBeyondTheLimit) && waitsBeyondTheLimit(underWay(t, h.pc)["private"])
	})
	freeOffice()
	second()
	third()
	freeHome()
	first()
	if code := <-private; code != http.StatusOK || h.homeTap.hasHeard("third") {
		t.Errorf("the barred prompt has the status %d, or the third has come back", code)
	}

	// The engine at home breaks off in the middle of a response.
	eventually(t, "the slot at home is free", func() bool { return len(serving(t, h.pc)) == 0 })
	freeHome = h.homeTap.hold("cut-at-home")
	cut := tell(t, h.pc, "cut-at-home", heldLocally)
	h.homeTap.down.Store(true)
	freeHome()
	if got := cut(); got.Differs(&want[0]) != "" {
		t.Errorf("continued at the office: %s", got.Differs(&want[0]))
	}
	if code, text := ask(t, "POST", h.entry.url+"/api/chat", tale("private").Body, barred...); code == http.StatusOK {
		t.Errorf("a barred key without a machine: %s", text)
	}
	expectIn(t, typed(t, h.office, "usage"), "home")
	if _, text := ask(t, "GET", h.office.url+"/api/v1/usage", ""); strings.Contains(text, "to_reserve") {
		t.Errorf("the office has sent something back: %s", text)
	}

	// The office is cut off in the middle of a response.
	h.officeTap.hold("cut-at-work")
	cut = tell(t, h.pc, "cut-at-work", heldAtFallback)
	h.homeTap.down.Store(false)
	eventually(t, "the engine at home is back", func() bool {
		code, _ := ask(t, "POST", h.pc.url+"/api/chat", tale("private").Body, barred...)
		return code == http.StatusOK
	})
	h.office.crash(t)
	if got := cut(); got.Differs(&want[1]) != "" {
		t.Errorf("continued at home: %s", got.Differs(&want[1]))
	}

	if h.officeTap.hasHeard("private") || h.officeTap.hasHeard("first") {
		t.Error("a prompt of a barred key has left, or one for which a slot was free")
	}
	const left = 10 // six for sentence, the second, the third, and two that were cut
	sum := int64(0)
	for _, line := range gjson.Get(typed(t, h.entry, "usage", "--json"), "usage.#.to_reserve").Array() {
		sum += line.Int()
	}
	if sum != left || strings.Count(typed(t, h.pc, "requests", "--recent"), "sent to the fallback provider work") != left {
		t.Errorf("%d prompts have left, not %d:\n%s", sum, left, typed(t, h.pc, "requests", "--recent"))
	}
	_, metrics := ask(t, "GET", h.pc.url+"/metrics", "")
	expectIn(t, metrics, "ollamamax_reserve_prompts_total 10\n")
	if used := gjson.Get(typed(t, h.pc, "engine", "list", "--json"), `engines.#(name=="work").engine.reserve.used_tokens`).Int(); used < 100 {
		t.Errorf("the reserve has used %d tokens", used)
	}
}
