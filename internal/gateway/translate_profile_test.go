package gateway

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/compat"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func (h *mixedCluster) postMembers(route, model, members string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, route, strings.NewReader(`{"model":"`+model+`",`+members+`}`)))
	return w
}

func TestAStrictProviderAcceptsEveryTranslation(t *testing.T) {
	const hi = `"messages":[{"role":"user","content":"hi"}]`
	const image = `{"type":"image","source":{"type":"base64","media_type":"image/png","data":"iVBORw0KGgo="}}`
	h := newMixedCluster(t, enginetest.KindHosted, []string{dialect.ChatCompletionsRoute})
	h.nodes[0].Engine.Abilities.Profile = &compat.Profile{Extra: []compat.Feature{compat.AnySampler}}
	for _, m := range testModels {
		if m.Embedding {
			continue
		}
		for _, tc := range []struct{ route, members, dropped, droppedIfThinking string }{
			{dialect.ChatRoute, hi + `,"think":false,"options":{"num_predict":5,"top_k":20}`, "think, top_k", "top_k"},
			{dialect.ChatRoute, hi + `,"think":true`, "think", ""},
			{dialect.ResponsesRoute, `"input":"hi","max_output_tokens":5,"reasoning":{"effort":"low"}`, "reasoning.effort", ""},
			{
				dialect.MessagesRoute, `"max_tokens":5,"thinking":{"type":"enabled","budget_tokens":4},"messages":[{"role":"user","content":"a"},
				{"role":"assistant","content":[{"type":"thinking","thinking":"b"},{"type":"tool_use","id":"c","name":"f","input":{}}]},
				{"role":"user","content":[{"type":"tool_result","tool_use_id":"c","content":[` + image + `]}]}]`,
				"thinking.budget_tokens, thinking, messages.thinking", "thinking.budget_tokens, messages.thinking",
			},
		} {
			w := h.postMembers(tc.route, m.Name, tc.members)
			want := tc.dropped
			if m.Thinking {
				want = tc.droppedIfThinking
			}
			if got := w.Header().Get(droppedHeader); w.Code != http.StatusOK || got != want {
				t.Errorf("%s, %s: %d %s, dropped %q", m.Name, tc.members, w.Code, w.Body, got)
			}
			sent := h.takeSent()
			if last := sent[len(sent)-1]; strings.Contains(tc.members, ":5") && !strings.Contains(last, `_tokens":5`) {
				t.Errorf("the limit is lost: %s", last)
			}
		}
	}
	for _, members := range []string{hi + `,"chat_template_kwargs":{}`, `"messages":[{"role":"assistant","reasoning_content":"a"}]`} {
		if w := h.postMembers(dialect.ChatCompletionsRoute, testModels[0].Name, members); w.Code != http.StatusBadRequest {
			t.Errorf("the mock accepts %s", members)
		}
	}
}

func TestARequestIsTranslatedOnlyIfItsOwnRouteWouldLoseAPart(t *testing.T) {
	const (
		chat, responses, messages = dialect.ChatCompletionsRoute, dialect.ResponsesRoute, dialect.MessagesRoute

		hi     = `"max_tokens":5,"messages":[{"role":"user","content":"hi"}]`
		format = `{"format":{"type":"json_schema","name":"n","schema":{"type":"object"}}}`
	)
	h := newMixedCluster(t, enginetest.KindOpenAI, []string{chat, responses, messages})
	h.nodes[0].Engine.Abilities.Profile = &compat.Profile{
		Extra:   []compat.Feature{compat.CompletionLimit},
		Missing: []compat.Feature{compat.ResponsesFormat, compat.ResponsesItems, compat.MessagesOptions, compat.JSONObject},
	}
	for _, tc := range []struct{ route, members, to, has, lacks string }{
		{route: responses, members: `"input":"hi","text":{"format":{"type":"text"}}`, to: responses},
		{route: responses, members: `"input":"hi","text":` + format, to: chat, has: "response_format"},
		{route: responses, members: `"input":"hi","previous_response_id":"r","text":` + format, to: responses},
		{route: responses, members: `"input":"hi","tools":[{"type":"custom","name":"patch"}]`, to: chat},
		{route: responses, members: `"input":[{"role":"developer","content":"a"},{"role":"user","content":"b"}]`, to: responses},
		{route: responses, members: `"instructions":"a","input":[{"role":"developer","content":"b"},{"role":"user","content":"c"}]`, to: chat},
		{route: responses, members: `"input":[{"type":"reasoning","summary":[]},{"role":"user","content":"b"}]`, to: chat},
		{route: messages, members: hi, to: messages},
		{route: messages, members: hi + `,"output_config":` + format, to: chat},
		{route: messages, members: hi + `,"thinking":{"type":"disabled"}`, to: chat},
		{route: messages, members: `"max_tokens":5,"messages":[{"role":"user","content":"a"},{"role":"system","content":"b"}]`, to: chat},
		{route: chat, members: hi + `,"novelty":1`, to: chat, has: `"novelty":1`, lacks: `"max_tokens"`},
		{route: chat, members: hi + `,"response_format":{"type":"json_object"}`, to: chat, has: "json_schema", lacks: "json_object"},
	} {
		w := h.postMembers(tc.route, testModels[0].Name, tc.members)
		sent := strings.Join(h.takeSent(), "\n")
		wrongBody := !strings.Contains(sent, tc.has) || tc.lacks != "" && strings.Contains(sent, tc.lacks)
		if w.Code != http.StatusOK || !strings.HasPrefix(sent, "a "+tc.to+" ") || wrongBody {
			t.Errorf("%s: %d %s\nsent %s", tc.members, w.Code, w.Body, sent)
		}
	}
}
