package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/tidwall/gjson"
)

// An Ollama leaves the tokens to a llama-server. Here it starts this test program under that name, which passes the requests on to
// the test. So Ollama's routes, renderers and parsers are real, and the test chooses every token.
func init() {
	if filepath.Base(os.Args[0]) != "llama-server" {
		return
	}
	at := slices.Index(os.Args, "--port")
	test, err := url.Parse(os.Getenv("SCRIPTED_TOKENS"))
	if at < 0 || err != nil || !slices.Contains(os.Args, "--model") { // Ollama only looks for GPUs
		os.Exit(0)
	}
	proxy := httputil.NewSingleHostReverseProxy(test)
	proxy.FlushInterval = -1
	fmt.Fprintln(os.Stderr, http.ListenAndServe("127.0.0.1:"+os.Args[at+1], readFirst(proxy)))
	os.Exit(1)
}

// family is how the models of one renderer and parser write.
type family struct {
	name, renderer, parser, template string

	think [2]string // around the thinking; empty if the model cannot think
	text  [2]string // around the text
	call  [2]string // around the argument of a call of the tool "run"

	closes bool   // Ollama cannot continue a message of this family
	seam   string // what its renderer adds to a begun text

	alwaysThinks bool
	oneCall      bool // its parser reads only one block of calls
	holdsCalls   bool // its parser passes all calls on at the end of the response
	lateThoughts bool // its parser passes thinking on only when white space follows
}

// accident is a response, and the place at which its machine dies.
type accident struct {
	name          string
	tools, thinks bool
	result        bool   // the conversation ends with the result of a tool
	words, calls  int    // of the response
	lines         bool   // each word ends with a line break, instead of beginning with a space
	schema        bool   // the response is JSON
	strays        bool   // without its grammar, the model leaves the schema
	after         string // the last token of the first machine, without its name
	seen          string // the last token that the client gets before the death; "" for none
	agrees        bool   // both machines make the same first call
}

// tokens returns what a machine generates after a prompt. Every word has the machine's name, so no two machines agree.
func (f family) tokens(a accident, machine, prompt string, grammar bool) (all []string) {
	from := 0
	if last := begunWord.FindStringSubmatch(prompt); last != nil {
		from, _ = strconv.Atoi(last[1])
		from++
	}
	if from == 0 && a.thinks {
		if !strings.HasSuffix(strings.TrimSpace(prompt), strings.TrimSpace(f.think[0])) {
			all = append(all, f.think[0])
		}
		for _, word := range numbered("t", 0, thoughts, machine, false) {
			if f.lateThoughts {
				word = strings.TrimSpace(word) + " "
			}
			all = append(all, word)
		}
		all = append(all, f.think[1])
	}
	words := numbered("w", from, a.words, machine, a.lines)
	switch spaced := strings.TrimSpace(prompt) != prompt; {
	case from > 0 && len(words) > 0 && spaced:
		words[0] = strings.TrimPrefix(words[0], " ")
	case from > 0 && a.lines && !spaced:
		all = append(all, "\n")
	}
	switch {
	case a.schema && a.strays && !grammar:
		words = append(words, `","more":1}`)
	case a.schema && (from == 0 || grammar): // a grammar always begins at its root
		words = slices.Concat([]string{`{"a":"`}, words, []string{`"}`})
	case a.schema:
		words = append(words, `"}`)
	case a.words > 0 && from == 0:
		words = slices.Concat([]string{f.text[0]}, words, []string{f.text[1]})
	case a.words > 0 && a.tools: // without a parser, a llama-server hides such a token
		words = append(words, f.text[1])
	}
	all = append(all, words...)
	for i := range a.calls {
		argument := fmt.Sprint("c", i, machine)
		if i == 0 && a.agrees {
			argument = "c0b"
		}
		all = append(all, f.call[0], argument, f.call[1])
	}
	return slices.DeleteFunc(all, func(token string) bool { return token == "" })
}

// thoughts is how many words a model thinks.
const thoughts = 5

var (
	begunWord   = regexp.MustCompile(`w(\d+)[abc]\s*$`)
	accidentTag = regexp.MustCompile(`accident-(\d+)`)
)

// numbered returns words such as "w0a" and " w1a".
func numbered(letter string, from, to int, machine string, lines bool) (words []string) {
	for i := from; i < to; i++ {
		word := fmt.Sprint(letter, i, machine)
		if lines {
			word += "\n"
		} else if i > 0 {
			word = " " + word
		}
		words = append(words, word)
	}
	return words
}

// scriptedMachine is a node with a real Ollama that generates scripted tokens.
type scriptedMachine struct {
	*member
	ollama    *program
	family    family
	accidents []accident // by the number in the prompt
	dies      bool       // it stops each response at its accident
	diesOnce  bool       // but only the first time

	mu      sync.Mutex
	stopped map[int]bool   // accidents that wait for the death
	prompts map[int]string // the last one of each accident
}

// scriptedOllama returns an Ollama that takes this program for its llama-server.
func scriptedOllama(t *testing.T, ollama string) string {
	t.Helper()
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	self, err := os.Executable()
	must(err)
	helpers, copied := filepath.Join(dir, "lib", "ollama"), filepath.Join(dir, "bin", "ollama")
	must(os.MkdirAll(helpers, 0o755))
	must(os.Mkdir(filepath.Dir(copied), 0o755))
	must(os.Symlink(self, filepath.Join(helpers, "llama-server")))
	must(os.Symlink(filepath.Join(filepath.Dir(llamaServer(t)), "llama-quantize"), filepath.Join(helpers, "llama-quantize")))
	must(copyProgram(ollama, copied)) // Ollama would follow a symbolic link to its own helpers
	return copied
}

// start starts the machine's Ollama with the model m, and prepares its node.
func (m *scriptedMachine) start(t *testing.T, name, ollama, config string) {
	t.Helper()
	m.member, m.prompts = &member{name: name, dataDir: filepath.Join(t.TempDir(), name)}, map[int]string{}
	m.stopped = map[int]bool{}
	tokens := httptest.NewServer(m)
	t.Cleanup(tokens.Close)
	home, addr := t.TempDir(), freeAddr(t)
	m.ollama = start(t, []string{
		"HOME=" + home, "OLLAMA_MODELS=" + filepath.Join(home, "models"), "OLLAMA_HOST=" + addr, "OLLAMA_NO_CLOUD=1",
		"OLLAMA_CONTEXT_LENGTH=2048", fmt.Sprint("OLLAMA_NUM_PARALLEL=", len(m.accidents)), "SCRIPTED_TOKENS=" + tokens.URL,
	}, ollama, "serve")
	m.engine = "http://" + addr
	eventually(t, "Ollama answers", func() bool { return responds(m.engine + "/api/version") })
	create(t, m.engine, "base", filepath.Join(engineDir(t), "sentence.gguf"))
	f := m.family
	createFrom(t, m.engine, "m", "base", map[string]any{"renderer": f.renderer, "parser": f.parser, "template": f.template})
	config += fmt.Sprintf("engine: {slots: %d}\n", len(m.accidents)) + unfrozen
	m.args = []string{"--engine-url", m.engine, "--config", configured(t, config)}
}

// die kills the node, its Ollama and the runner.
func (m *scriptedMachine) die() {
	_ = syscall.Kill(-m.ollama.Process.Pid, syscall.SIGKILL)
	m.kill()
}

// ServeHTTP answers what an Ollama asks of a llama-server. Four bytes are one token.
func (m *scriptedMachine) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	q := gjson.ParseBytes(body)
	switch {
	case r.Method == http.MethodGet:
		fmt.Fprint(w, `{"status":"ok"}`)
	case r.URL.Path == "/tokenize":
		_ = json.NewEncoder(w).Encode(map[string]any{"tokens": scriptedTokens(q.Get("content"))})
	case !q.Get("stream").Bool():
		fmt.Fprint(w, `{"generation_settings/grammar":"root ::= \"x\""}`)
	default:
		m.write(w, r, q)
	}
}

// scriptedTokens tokenizes a text, or a list of texts and tokens. A token's id is its bytes.
func scriptedTokens(content gjson.Result) []int64 {
	ids := []int64{}
	for _, part := range content.Array() {
		if part.Type == gjson.Number {
			ids = append(ids, part.Int())
		}
		for piece := range slices.Chunk([]byte(part.Str), 4) {
			ids = append(ids, new(big.Int).SetBytes(piece).Int64())
		}
	}
	return ids
}

// scriptedPrompt returns the prompt of a request to a llama-server as text. Ollama may send it as tokens.
func scriptedPrompt(request gjson.Result) string {
	var text []byte
	for _, id := range scriptedTokens(request.Get("prompt")) {
		text = append(text, big.NewInt(id).Bytes()...)
	}
	return string(text)
}

func (m *scriptedMachine) write(w http.ResponseWriter, r *http.Request, q gjson.Result) {
	prompt := scriptedPrompt(q)
	tag := accidentTag.FindStringSubmatch(prompt)
	if tag == nil {
		http.Error(w, "the prompt names no accident", http.StatusBadRequest)
		return
	}
	number, _ := strconv.Atoi(tag[1])
	a := m.accidents[number]
	m.mu.Lock()
	if onlyCounts := q.Get("n_predict").Int() == 1; !onlyCounts {
		m.prompts[number] = prompt
	}
	dies := m.dies && !(m.diesOnce && m.stopped[number])
	m.mu.Unlock()
	tokens, end := m.family.tokens(a, m.name, prompt, q.Get("grammar").Exists() || q.Get("json_schema").Exists()), "eos"
	if limit := int(q.Get("n_predict").Int()); limit > 0 && limit < len(tokens) {
		tokens, end = tokens[:limit], "limit"
	}
	for _, token := range tokens {
		quoted, _ := json.Marshal(token)
		fmt.Fprintf(w, "data: {\"content\":%s}\n\n", quoted)
		if dies && strings.TrimSpace(token) == a.after+m.name {
			_ = http.NewResponseController(w).Flush()
			m.mu.Lock()
			m.stopped[number] = true
			m.mu.Unlock()
			<-r.Context().Done()
			return
		}
	}
	fmt.Fprintf(w, `data: {"stop":true,"stop_type":%q,"timings":{"prompt_n":%d,"prompt_ms":1,"predicted_n":%d,"predicted_ms":1}}`+"\n\n",
		end, len(prompt)/4, len(tokens))
}

// request returns the body that asks a route for the accident with this number.
func (a accident) request(path string, number int) string {
	const (
		parameters = `{"type":"object","properties":{"what":{"type":"string"}}}`
		function   = `"name":"run","description":"Runs it","parameters":` + parameters
		schema     = `{"type":"object","properties":{"a":{"type":"string"}},"required":["a"],"additionalProperties":false}`
	)
	list, effort, thinking := "messages", "none", `{"type":"disabled"}`
	if a.thinks {
		effort, thinking = "high", `{"type":"enabled","budget_tokens":1024}`
	}
	var settings, result, format string
	tools := `[{"type":"function","function":{` + function + `}}]`
	switch path {
	case "/api/chat":
		settings, format = fmt.Sprintf(`"think":%t`, a.thinks), `"format":`+schema
		result = `{"role":"assistant","tool_calls":[{"function":{"name":"run","arguments":{"what":"x"}}}]},{"role":"tool","content":"done"}`
	case "/v1/chat/completions":
		settings = fmt.Sprintf(`"reasoning_effort":%q`, effort)
		format = `"response_format":{"type":"json_schema","json_schema":{"name":"n","schema":` + schema + `}}`
		result = `{"role":"assistant","tool_calls":[{"id":"1","type":"function","function":{"name":"run","arguments":"{}"}}]},` +
			`{"role":"tool","tool_call_id":"1","content":"done"}`
	case "/v1/messages":
		settings, tools = `"max_tokens":500,"thinking":`+thinking, `[{"name":"run","input_schema":`+parameters+`}]`
		result = `{"role":"assistant","content":[{"type":"tool_use","id":"1","name":"run","input":{}}]},` +
			`{"role":"user","content":[{"type":"tool_result","tool_use_id":"1","content":"done"}]}`
	default:
		list, settings, tools = "input", fmt.Sprintf(`"reasoning":{"effort":%q}`, effort), `[{"type":"function",`+function+`}]`
		format = `"text":{"format":{"type":"json_schema","name":"n","schema":` + schema + `}}`
		result = `{"type":"function_call","call_id":"1","name":"run","arguments":"{}"},{"type":"function_call_output","call_id":"1","output":"done"}`
	}
	conversation := fmt.Sprintf(`{"role":"user","content":"accident-%d"}`, number)
	if a.result {
		conversation += "," + result
	}
	if a.tools {
		settings += `,"tools":` + tools
	}
	if a.schema {
		settings += "," + format
	}
	return fmt.Sprintf(`{"model":"m","stream":true,%q:[%s],%s}`, list, conversation, settings)
}

// turn is what an agent makes of a stream.
type turn struct {
	Thinking, Text string
	Calls          []string // the argument of each whole call
	End            string   // "text", "calls", the error's message, or "" if the stream just stops
}

// readTurn reads a stream of any chat route, without the code under test.
func readTurn(stream string) (got turn) {
	pieces := "" // of the arguments in a block
	ended := func(withCalls bool) { got.End = map[bool]string{false: "text", true: "calls"}[withCalls] }
	called := func(arguments string) { got.Calls = append(got.Calls, gjson.Get(arguments, "what").Str) }
	for line := range strings.Lines(stream) {
		r := gjson.Parse(strings.TrimPrefix(line, "data: "))
		first := func(paths ...string) (text string) {
			for _, path := range paths {
				text += r.Get(path).Str
			}
			return text
		}
		got.Thinking += first("message.thinking", "choices.0.delta.reasoning", "delta.thinking")
		got.Text += first("message.content", "choices.0.delta.content", "delta.text")
		pieces += first("delta.partial_json")
		for _, call := range slices.Concat(r.Get("message.tool_calls").Array(), r.Get("choices.0.delta.tool_calls").Array()) {
			called(call.Get("function.arguments").String())
		}
		switch kind := first("type"); {
		case kind == "response.reasoning_summary_text.delta":
			got.Thinking += first("delta")
		case kind == "response.output_text.delta":
			got.Text += first("delta")
		case kind == "response.output_item.done" && first("item.type") == "function_call":
			called(first("item.arguments"))
		case kind == "content_block_stop" && pieces != "":
			called(pieces)
			pieces = ""
		case kind == "response.completed":
			ended(r.Get(`response.output.#(type=="function_call")`).Exists())
		case r.Get("done").Bool():
			ended(len(got.Calls) > 0)
		}
		if reason := first("choices.0.finish_reason", "delta.stop_reason"); reason != "" {
			got.End = map[string]string{"stop": "text", "end_turn": "text", "tool_calls": "calls", "tool_use": "calls"}[reason]
		}
		if message := first("error", "error.message", "response.error.message"); message != "" {
			got.End = message
		}
	}
	return got
}
