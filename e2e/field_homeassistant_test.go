package e2e

import (
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// smartHome is a Home Assistant whose model runs on a node with one slot.
type smartHome struct {
	*homeAssistant
	node     *member
	model    homeModel
	pipeline string // of the voice assistant
}

// TestFieldHomeAssistant sets up Home Assistant as docs/clients.md says, and uses its voice assistant beside its AI task.
func TestFieldHomeAssistant(t *testing.T) {
	testenv.Tier(t, "e2e")
	python := homeAssistantPython(t)
	s := &smartHome{}
	runner := func(*worker) http.HandlerFunc { return s.model.ServeHTTP }
	s.node = newWorker(t, "mini", scriptedOllama(t, newest(t)), runner).member
	s.node.api, s.node.p2p = freeAddr(t), freeAddr(t)
	_, port, _ := net.SplitHostPort(s.node.api)
	s.node.start(t, "--listen", ":"+port) // on all addresses, so it requires keys
	s.node.up(t)
	s.homeAssistant = startHomeAssistant(t, python)

	if !t.Run("set-up", s.setUp) {
		return
	}
	t.Run("a voice command switches a lamp", func(t *testing.T) {
		s.model.reset()
		s.switchLampByVoice(t)
		if got, want := s.model.seen(), []string{voiceCalls, voiceAnswers}; !slices.Equal(got, want) {
			t.Errorf("the model saw %q, want %q", got, want)
		}
	})

	document := strings.Join(reportTokens(), "")
	t.Run("a voice command pauses a task", func(t *testing.T) {
		s.interruptTask(t, homeFields{}, document)
	})
	t.Run("a voice command pauses a structured task", func(t *testing.T) {
		structure := homeFields{
			"report": homeFields{"required": true, "selector": homeFields{"text": homeFields{}}},
			"plants": homeFields{"required": true, "selector": homeFields{"number": homeFields{}}},
		}
		s.interruptTask(t, homeFields{"structure": structure}, gjson.Parse(document).Value())
	})
}

// setUp adds the Ollama integration twice: for the voice assistant, and with a low priority for the AI task.
func (s *smartHome) setUp(t *testing.T) {
	voiceKey := strings.Fields(typed(t, s.node, "key", "create", "home-voice"))[0]
	tasksKey := strings.Fields(typed(t, s.node, "key", "create", "home-tasks", "--priority", "low"))[0]

	if got := s.addOllama(t, homeFields{"url": s.node.url}); got.Get("errors.base").Str != "invalid_auth" {
		t.Fatalf("without a key: got %s, want the error invalid_auth", got.Raw)
	}
	voice := s.addOllama(t, homeFields{"url": s.node.url, "api_key": voiceKey})
	agent := homeFields{"name": "Voice", "model": "m:latest", "llm_hass_api": []string{"assist"}}
	s.addService(t, voice, "conversation", "conversation.voice", agent)
	s.pipeline = s.addVoiceAssistant(t, "conversation.voice")

	// This refusal is why the guide puts the second key in the URL.
	if got := s.addOllama(t, homeFields{"url": s.node.url, "api_key": tasksKey}); got.Get("reason").Str != "already_configured" {
		t.Fatalf("the same URL with another key: got %s, want the refusal already_configured", got.Raw)
	}
	tasks := s.addOllama(t, homeFields{"url": s.node.url + "/key/" + tasksKey})
	s.addService(t, tasks, "ai_task_data", "ai_task.tasks", homeFields{"name": "Tasks", "model": "m:latest"})
}

// switchLampByVoice switches the lamp off, and has the model switch it on.
func (s *smartHome) switchLampByVoice(t *testing.T) {
	t.Helper()
	s.rest(t, "POST", "services/input_boolean/turn_off", homeFields{"entity_id": homeLamp})

	if got := s.say(t, s.pipeline, lampCommand); got != lampResponse {
		t.Errorf("the assistant says %q, want %q", got, lampResponse)
	}
	if got := s.rest(t, "GET", "states/"+homeLamp, nil).Get("state").Str; got != "on" {
		t.Errorf("the lamp is %s, want on", got)
	}
}

// interruptTask gives a voice command while an AI task generates. The task's report is slow until the assistant has answered.
func (s *smartHome) interruptTask(t *testing.T, task homeFields, wantData any) {
	s.model.reset()
	earlier := len(s.finishedTasks(t))
	task["entity_id"] = "ai_task.tasks"
	task["task_name"] = "garden"
	task["instructions"] = reportTask
	taskReply := s.send(t, homeFields{
		"type": "call_service", "domain": "ai_task", "service": "generate_data", "service_data": task, "return_response": true,
	})
	eventually(t, taskGenerates, func() bool { return slices.Contains(s.model.seen(), taskGenerates) })

	s.switchLampByVoice(t)
	events := s.model.seen()
	s.model.finishReport()
	if !slices.Contains(events, taskStopped) || slices.Contains(events, taskEnds) {
		t.Errorf("until the assistant answered, the model saw %q, want %q and not %q", events, taskStopped, taskEnds)
	}

	gotData := homeResult(t, taskReply()).Get("response.data").Value()
	if diff := cmp.Diff(wantData, gotData); diff != "" {
		t.Errorf("the task's data (-want +got):\n%s", diff)
	}

	// A failover would also stop the task and complete its report. The history tells the two apart.
	eventually(t, "the history has the task", func() bool { return len(s.finishedTasks(t)) > earlier })
	if got := s.finishedTasks(t)[0]; got.Get("pauses").Int() == 0 || got.Get("status").Int() != http.StatusOK {
		t.Errorf("the task's entry in the history is %s, want pauses and status 200", got.Raw)
	}
}

// finishedTasks returns the history of the AI task's key, the newest request first.
func (s *smartHome) finishedTasks(t *testing.T) []gjson.Result {
	t.Helper()
	return gjson.Get(typed(t, s.node, "history", "--json"), `entries.#(user=="home-tasks")#`).Array()
}
