package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"
	"github.com/tidwall/gjson"
)

// homeAssistant is a running Home Assistant. Its methods send what its frontend would send.
type homeAssistant struct {
	url, token string
}

// homeFields is a form or a command for Home Assistant.
type homeFields map[string]any

// homeLamp is the entity that field/home_assistant.py defines.
const homeLamp = "input_boolean.lamp"

// homeAssistantPython returns the Python that has Home Assistant, or skips the test.
func homeAssistantPython(t *testing.T) string {
	t.Helper()
	programs := filepath.Join(fieldDir(t), "homeassistant", "bin")
	if _, err := os.Stat(filepath.Join(programs, "hass")); err != nil {
		t.Skip("needs Home Assistant: install micromamba and a C++ compiler, and run `make field`")
	}
	return filepath.Join(programs, "python")
}

func startHomeAssistant(t *testing.T, python string) *homeAssistant {
	t.Helper()
	script, err := filepath.Abs("field/home_assistant.py")
	if err != nil {
		t.Fatal(err)
	}
	folder, addr := t.TempDir(), freeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	process := start(t, nil, "env", append(emptyEnvironment(t, folder), "SETUP_PORT="+port, python, script)...)

	h := &homeAssistant{url: "http://" + addr}
	eventually(t, "Home Assistant has started", func() bool {
		select {
		case <-process.exited:
			t.Fatalf("Home Assistant ended: %v", process.err)
		default:
		}
		text, _ := os.ReadFile(filepath.Join(folder, "token")) // is missing until then
		token, isWhole := strings.CutSuffix(string(text), "\n")
		h.token = token
		return isWhole
	})
	return h
}

// rest calls Home Assistant's REST API.
func (h *homeAssistant) rest(t *testing.T, method, path string, fields homeFields) gjson.Result {
	t.Helper()
	body, err := json.Marshal(fields)
	if err != nil {
		t.Fatal(err)
	}
	status, text := ask(t, method, h.url+"/api/"+path, string(body), "Authorization", "Bearer "+h.token)
	if status != http.StatusOK {
		t.Fatalf("%s %s: got %d %s, want 200", method, path, status, text)
	}
	return gjson.Parse(text)
}

// send sends a command to Home Assistant's WebSocket API. Each call of next returns one more message about that command.
func (h *homeAssistant) send(t *testing.T, command homeFields) (next func() gjson.Result) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	socket, _, err := websocket.Dial(ctx, h.url+"/api/websocket", nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.CloseNow() })

	write := func(message homeFields) {
		if err := wsjson.Write(ctx, socket, message); err != nil {
			t.Fatalf("send %s: %v", command["type"], err)
		}
	}
	next = func() gjson.Result {
		_, message, err := socket.Read(ctx)
		if err != nil {
			t.Fatalf("wait for %s: %v", command["type"], err)
		}
		return gjson.ParseBytes(message)
	}

	next() // asks for the token
	write(homeFields{"type": "auth", "access_token": h.token})
	if got := next(); got.Get("type").Str != "auth_ok" {
		t.Fatalf("log in: got %s, want auth_ok", got.Raw)
	}
	command["id"] = 1
	write(command)
	return next
}

// homeResult returns the result in Home Assistant's reply to a command.
func homeResult(t *testing.T, reply gjson.Result) gjson.Result {
	t.Helper()
	if !reply.Get("success").Bool() {
		t.Fatalf("Home Assistant replied %s, want a success", reply.Raw)
	}
	return reply.Get("result")
}

// do runs a command, and returns its result.
func (h *homeAssistant) do(t *testing.T, command homeFields) gjson.Result {
	t.Helper()
	return homeResult(t, h.send(t, command)())
}

// addOllama fills in the form that adds the Ollama integration, and returns the next step of the dialog.
func (h *homeAssistant) addOllama(t *testing.T, form homeFields) gjson.Result {
	t.Helper()
	const flows = "config/config_entries/flow"
	dialog := h.rest(t, "POST", flows, homeFields{"handler": "ollama"})
	return h.rest(t, "POST", flows+"/"+dialog.Get("flow_id").Str, form)
}

// addService adds a conversation agent or an AI task to an entry, and waits for its entity. The form keeps all values that it suggests,
// except the given ones.
func (h *homeAssistant) addService(t *testing.T, entry gjson.Result, kind, entity string, changes homeFields) {
	t.Helper()
	const flows = "config/config_entries/subentries/flow"
	if entry.Get("result.state").Str != "loaded" {
		t.Fatalf("adding the integration: got %s, want a loaded entry", entry.Raw)
	}
	dialog := h.rest(t, "POST", flows, homeFields{"handler": []string{entry.Get("result.entry_id").Str, kind}})

	offered := dialog.Get(`data_schema.#(name=="model").selector.select.options.#(label%"*(downloaded)")#.value`)
	if !strings.Contains(offered.Raw, fmt.Sprintf("%q", changes["model"])) {
		t.Fatalf("the form offers the downloaded models %s, want %s among them", offered.Raw, changes["model"])
	}
	form := homeFields{}
	for _, field := range dialog.Get("data_schema").Array() {
		if suggested := field.Get("description.suggested_value"); suggested.Exists() {
			form[field.Get("name").Str] = suggested.Value()
		}
	}
	maps.Copy(form, changes)

	if got := h.rest(t, "POST", flows+"/"+dialog.Get("flow_id").Str, form); got.Get("type").Str != "create_entry" {
		t.Fatalf("adding the %s: got %s, want create_entry", kind, got.Raw)
	}
	eventually(t, "Home Assistant has "+entity, func() bool {
		state := h.rest(t, "GET", "states", nil).Get(fmt.Sprintf("#(entity_id==%q).state", entity))
		return state.Exists() && state.Str != "unavailable"
	})
}

// addVoiceAssistant makes a pipeline with a conversation agent, lets it control the lamp, and returns the pipeline's ID.
func (h *homeAssistant) addVoiceAssistant(t *testing.T, agent string) string {
	t.Helper()
	h.do(t, homeFields{
		"type": "homeassistant/expose_entity", "assistants": []string{"conversation"}, "entity_ids": []string{homeLamp}, "should_expose": true,
	})

	pipeline := homeFields{
		"type": "assist_pipeline/pipeline/create", "name": "Voice", "language": "en", "conversation_engine": agent, "conversation_language": "en",
	}
	for _, unused := range strings.Fields("stt_engine stt_language tts_engine tts_language tts_voice wake_word_entity wake_word_id") {
		pipeline[unused] = nil
	}
	return h.do(t, pipeline).Get("id").Str
}

// say runs a pipeline from the point where speech has become text, and returns what the assistant would speak.
func (h *homeAssistant) say(t *testing.T, pipeline, text string) string {
	t.Helper()
	next := h.send(t, homeFields{
		"type": "assist_pipeline/run", "pipeline": pipeline, "start_stage": "intent", "end_stage": "intent", "input": homeFields{"text": text},
	})
	homeResult(t, next())

	for {
		switch event := next().Get("event"); event.Get("type").Str {
		case "intent-end":
			return event.Get("data.intent_output.response.speech.plain.speech").Str
		case "error", "run-end":
			t.Fatalf("the pipeline sent %s, want intent-end", event.Raw)
		}
	}
}

// homeModel is the runner of a model that switches the lamp on, and writes a long report for an AI task.
type homeModel struct {
	mu     sync.Mutex
	events []string
	hurry  bool // the rest of the report takes no time
}

const (
	lampCommand  = "It is too dark to read."
	lampResponse = "The lamp is on."
	reportTask   = "Report on the garden."

	// The report takes a minute unless the model hurries. Only a test that fails waits for that.
	reportWords = 400
	reportGap   = 150 * time.Millisecond
)

// The events of a homeModel.
const (
	taskGenerates = "the task generates"
	taskStopped   = "the task is stopped"
	taskEnds      = "the task ends"
	voiceCalls    = "the voice command calls its tool"
	voiceAnswers  = "the voice command is answered"
)

// reportTokens returns the tokens of the report, which is a JSON document.
func reportTokens() []string {
	tokens := []string{`{"report":`, `"Garden:`}
	for i := range reportWords {
		tokens = append(tokens, fmt.Sprint(" plant", i))
	}
	return append(tokens, `",`, `"plants":`, fmt.Sprint(reportWords), "}")
}

func (m *homeModel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // a part has no prompt
	request := gjson.ParseBytes(body)
	if !request.Get("stream").Bool() {
		r.Body = io.NopCloser(bytes.NewReader(body))
		new(scriptedMachine).ServeHTTP(w, r)
		return
	}

	prompt := scriptedPrompt(request)
	_, afterCommand, isVoice := strings.Cut(prompt, lampCommand)
	switch {
	case strings.Contains(prompt, reportTask):
		m.report(w, r, request)
	case isVoice && strings.Contains(afterCommand, "<tool_response>"):
		m.note(voiceAnswers)
		writeHomeText(w, prompt, lampResponse)
	case isVoice:
		m.note(voiceCalls)
		writeHomeText(w, prompt, "<tool_call>\n<function=intent__HassTurnOn>\n<parameter=name>\nReading lamp\n</parameter>\n</function>\n</tool_call>")
	default: // the node's own prompts, such as a speed probe
		writeHomeText(w, prompt, "Hello.")
	}
}

// report continues the report that the prompt ends with. A grammar makes it begin a new document, as it would a real model.
func (m *homeModel) report(w http.ResponseWriter, r *http.Request, request gjson.Result) {
	prompt, tokens := scriptedPrompt(request), reportTokens()
	hasGrammar := request.Get("grammar").Str != "" || request.Get("json_schema").Exists()
	written := len(tokens)
	for written > 0 && (hasGrammar || !strings.HasSuffix(prompt, strings.Join(tokens[:written], ""))) {
		written--
	}
	rest := tokens[written:]

	for i, token := range rest {
		writeHomeToken(w, token)
		if i == 5 {
			m.note(taskGenerates)
		}
		if m.hurries() {
			continue
		}
		select {
		case <-time.After(reportGap):
		case <-r.Context().Done():
			m.note(taskStopped)
			return
		}
	}
	m.note(taskEnds)
	writeHomeEnd(w, prompt, len(rest))
}

func writeHomeText(w http.ResponseWriter, prompt, text string) {
	writeHomeToken(w, text)
	writeHomeEnd(w, prompt, 1)
}

func writeHomeToken(w http.ResponseWriter, token string) {
	quoted, _ := json.Marshal(token) // a string is always valid
	fmt.Fprintf(w, "data: {\"content\":%s}\n\n", quoted)
	_ = http.NewResponseController(w).Flush() // Ollama may have left
}

func writeHomeEnd(w http.ResponseWriter, prompt string, tokens int) {
	const end = `data: {"stop":true,"stop_type":"eos","timings":{"prompt_n":%d,"prompt_ms":1,"predicted_n":%d,"predicted_ms":1}}`
	fmt.Fprintf(w, end+"\n\n", len(prompt)/4, tokens)
}

func (m *homeModel) note(event string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events = append(m.events, event)
}

// seen returns the events since the last reset, in their order.
func (m *homeModel) seen() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.events)
}

// reset forgets the events, and makes the report slow again.
func (m *homeModel) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events = nil
	m.hurry = false
}

// finishReport lets the model write the rest of the report at once.
func (m *homeModel) finishReport() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hurry = true
}

func (m *homeModel) hurries() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hurry
}
