package gateway

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

const (
	badXML     = "XML syntax error on line 3: unexpected end element"
	badFormat  = "The model produced output that does not match the expected peg-native format"
	runnerDied = "an error was encountered while running the model: unexpected EOF"
	muteChunk  = `data: {"model":"","system_fingerprint":"fp_ollama","choices":[{"index":0,"delta":{"content":""}}]}` + "\n\n"
)

// errorBench is a gateway whose engines all respond alike. It notes their prompts, and what the scheduler learns.
type errorBench struct {
	inOrder
	handler http.Handler
	fields  string // that ask adds to its request
	parser  string // Ollama's built-in parser for the model
	prompts []string
	results []cluster.Result
}

func (b *errorBench) Acquire(_ context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if lease := b.Try(r, tried); lease != nil {
		return lease, nil
	}
	return nil, cluster.ErrNobody
}

func (b *errorBench) Try(r *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	lease := b.inOrder.Try(r, tried)
	if lease != nil {
		lease.Done = func(o cluster.Outcome) { b.results = append(b.results, o.Result) }
	}
	return lease
}

// newErrorBench has the engines of the nodes b and c. reply gets the number of the prompt, from 1, and whether it asks for a stream.
func newErrorBench(t *testing.T, kind cluster.EngineKind, reply func(n int, stream bool) *http.Response) *errorBench {
	b := &errorBench{inOrder: testNodes("b", "c"), fields: `,"tools":[{"type":"function","name":"f","function":{"name":"f"}}]`}
	for _, n := range b.inOrder {
		abilitytest.SetKind(n.Engine, kind)
		n.Engine.Routes = []string{dialect.ChatCompletionsRoute, dialect.CompletionsRoute, dialect.ResponsesRoute, dialect.MessagesRoute}
	}
	b.handler = gatewayOf(t, b, b.inOrder, func(node string, r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		switch {
		case r.URL.Path == "/api/show":
			return respond(200, `{"model_info":{},"parser":"`+b.parser+`"}`), nil
		case gjson.GetBytes(body, "_debug_render_only").Bool():
			return respond(400, `{"error":"no"}`), nil
		}
		b.prompts = append(b.prompts, node)
		return reply(len(b.prompts), gjson.GetBytes(body, "stream").Bool()), nil
	})
	return b
}

// ask sends a request, by default with tools, and checks what it has cost.
func (b *errorBench) ask(t *testing.T, form dialect.Form, stream bool, prompts int) (status int, body string) {
	t.Helper()
	const request = `{"model":"m",%s,"max_tokens":99,"stream":%t%s}`
	prompt := `"messages":[{"role":"user","content":"x"}]`
	switch form {
	case dialect.Generate, dialect.Completions:
		prompt = `"prompt":"x"`
	case dialect.Responses:
		prompt = `"input":"x"`
	}
	began := time.Now()
	w := do(b.handler, "POST", form.Route(), fmt.Sprintf(request, prompt, stream, b.fields))
	if len(b.prompts) != prompts || time.Since(began) > time.Second {
		t.Errorf("%v got prompts within %v, want %d prompts: %s", b.prompts, time.Since(began), prompts, w.Body)
	}
	return w.Code, w.Body.String()
}

func (b *errorBench) blamesNobody(t *testing.T, body string) {
	t.Helper()
	if slices.Contains(b.results, cluster.Failed) || strings.Contains(body, "node") {
		t.Errorf("a node is blamed: %v, %s", b.results, body)
	}
}

func streamOf(form dialect.Form, records string) *http.Response {
	return respond(200, records, "Content-Type", form.StreamType())
}

// errorRecord is an error in a stream, as Ollama writes it on its own routes and llama-server on the others.
func errorRecord(form dialect.Form, message string) string {
	detail := fmt.Sprintf(`{"code":500,"message":%q,"type":"server_error"}`, message)
	switch form {
	case dialect.Generate, dialect.Chat:
		return fmt.Sprintf(`{"error":%q}`+"\n", message)
	case dialect.Messages:
		return "event: error\ndata: " + detail + "\n\n"
	}
	return `data: {"error":` + detail + "}\n\n"
}

func TestAModelsBadOutputReachesTheClientAtOnce(t *testing.T) {
	for form, records := range twoRecords {
		kind, message := cluster.LlamaServer, badFormat
		if form == dialect.Generate || form == dialect.Chat {
			kind, message = cluster.Ollama, badXML
		}
		whole := fmt.Sprintf(`{"error":{"message":%q}}`, message)
		for name, sent := range map[string]string{
			"as a status":         "",
			"as the first record": errorRecord(form, message),
			"after a token":       records[0] + errorRecord(form, message),
		} {
			for _, stream := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s %s, stream %t", form.Route(), name, stream), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						b := newErrorBench(t, kind, func(_ int, stream bool) *http.Response {
							if !stream || sent == "" {
								return respond(500, whole)
							}
							return streamOf(form, sent)
						})
						status, body := b.ask(t, form, stream, 1)
						b.blamesNobody(t, body)
						if stream && sent != "" {
							if status != 200 || body != sent {
								t.Errorf("%d %q, want the engine's stream %q", status, body, sent)
							}
						} else if status != 500 || !strings.Contains(body, `"`+message+`"`) {
							t.Errorf("%d %s", status, body)
						}
					})
				})
			}
		}
	}
}

func TestTheEndThatOllamaSendsAfterAnErrorReachesTheClient(t *testing.T) {
	for _, form := range []dialect.Form{dialect.ChatCompletions, dialect.Completions} {
		synctest.Test(t, func(t *testing.T) {
			sent := twoRecords[form][0] + errorRecord(form, badXML) + "data: [DONE]\n\n"
			b := newErrorBench(t, cluster.Ollama, func(int, bool) *http.Response {
				resp := streamOf(form, sent)
				resp.Body = io.NopCloser(iotest.OneByteReader(resp.Body))
				return resp
			})
			if _, got := b.ask(t, form, true, 1); got != sent {
				t.Errorf("%s: got %q, want %q", form.Route(), got, sent)
			}
		})
	}
}

func TestAModelsBadOutputIsNotRetriedInTranslation(t *testing.T) {
	const halfCall = `data: {"choices":[{"delta":{"tool_calls":[{"index":0,"function":{"name":"f","arguments":"{"}}]},` +
		`"finish_reason":"tool_calls"}]}` + "\n\ndata: [DONE]\n\n"
	failure := errorRecord(dialect.ChatCompletions, badFormat)
	for sent, want := range map[string]string{failure: badFormat, chatChunk + failure: badFormat, halfCall: "invalid arguments"} {
		for _, stream := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				b := newErrorBench(t, cluster.LlamaServer, func(int, bool) *http.Response { return streamOf(dialect.ChatCompletions, sent) })
				_, body := b.ask(t, dialect.Chat, stream, 1)
				b.blamesNobody(t, body)
				if !strings.Contains(body, want) {
					t.Errorf("stream %t: %s", stream, body)
				}
			})
		}
	}
}

// promptsForOneBody returns how many prompts it takes to learn a hidden error. Only an aggregated
// request is sent twice.
func promptsForOneBody(form dialect.Form) int {
	if slices.Contains(aggregatedRoutes, form.Route()) {
		return 2
	}
	return 1
}

func TestAnErrorThatOllamaHidesOnItsV1RoutesCostsAtMostOneMorePrompt(t *testing.T) {
	for form, end := range map[dialect.Form]string{dialect.ChatCompletions: muteChunk, dialect.Messages: "", dialect.Responses: ""} {
		for _, tc := range []struct {
			name            string
			stream, says    bool
			prompts, status int
			want            string
		}{
			{"no stream", false, false, promptsForOneBody(form), 500, badXML},
			{"the second try fails before its first token", true, true, 2, 200, badXML},
			{"the second try ends like the first", true, false, 2, 200, "malformed tool call"},
		} {
			t.Run(form.Route()+" "+tc.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := newErrorBench(t, cluster.Ollama, func(n int, stream bool) *http.Response {
						if !stream || n > 1 && tc.says {
							return respond(500, `{"error":{"message":"`+badXML+`"}}`)
						}
						return streamOf(form, twoRecords[form][0]+end)
					})
					status, body := b.ask(t, form, tc.stream, tc.prompts)
					b.blamesNobody(t, body)
					if status != tc.status || !strings.Contains(body, tc.want) {
						t.Errorf("%d %s", status, body)
					}
				})
			})
		}
	}
}

func TestARunnerThatDiesInARequestWithToolsStillFailsOver(t *testing.T) {
	for form, end := range map[dialect.Form]string{dialect.Chat: errorRecord(dialect.Chat, runnerDied), dialect.ChatCompletions: muteChunk} {
		for _, stream := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				b := newErrorBench(t, cluster.Ollama, func(n int, stream bool) *http.Response {
					switch {
					case stream && n == 1:
						return streamOf(form, twoRecords[form][0]+end)
					case stream:
						return streamOf(form, twoRecords[form][0]+twoRecords[form][1])
					case n == 1:
						return respond(500, `{"error":{"message":"`+runnerDied+`"}}`)
					}
					return respond(200, `{}`)
				})
				if status, body := b.ask(t, form, stream, 2); status != 200 || strings.Contains(body, "error") {
					t.Errorf("%s, stream %t: %d %s", form.Route(), stream, status, body)
				}
			})
		}
	}
}

func TestEndlessRepetitionIsAnErrorWithoutAStreamAsInOllama(t *testing.T) {
	const chunk = `data: {"model":"m","system_fingerprint":"fp_ollama","choices":[{"index":0,"delta":{"content":"ha"}}]}` + "\n\n"
	for _, end := range []string{muteChunk, ""} {
		synctest.Test(t, func(t *testing.T) {
			b := newErrorBench(t, cluster.Ollama, func(int, bool) *http.Response {
				return streamOf(dialect.ChatCompletions, strings.Repeat(chunk, maxRepeats)+end)
			})
			status, body := b.ask(t, dialect.ChatCompletions, false, 1)
			b.blamesNobody(t, body)
			if status != 500 || !strings.Contains(body, "token repeat limit reached") {
				t.Errorf("%d %s", status, body)
			}
		})
	}
}

func TestAMalformedCallWithoutToolsOrAStreamIsOllamasError(t *testing.T) {
	for form, end := range map[dialect.Form]string{dialect.ChatCompletions: muteChunk, dialect.Messages: "", dialect.Responses: ""} {
		synctest.Test(t, func(t *testing.T) {
			b := newErrorBench(t, cluster.Ollama, func(_ int, stream bool) *http.Response {
				if stream {
					return streamOf(form, twoRecords[form][0]+end)
				}
				return respond(500, `{"error":{"message":"`+badXML+`"}}`)
			})
			b.fields, b.parser = "", "qwen3.5"
			status, body := b.ask(t, form, false, promptsForOneBody(form))
			b.blamesNobody(t, body)
			if status != 500 || !strings.Contains(body, badXML) {
				t.Errorf("%s: %d %s", form.Route(), status, body)
			}
		})
	}
}

func TestAnInvalidRequestThatOllamaAnswersWith500GoesToOneEngine(t *testing.T) {
	for _, tc := range []struct {
		fields, message string
		prompts         int
	}{
		{`,"format":"yaml"`, `invalid format: "yaml"; expected "json" or a valid JSON Schema object`, 1},
		{`,"options":{"temperature":"hot"}`, `option "temperature" must be of type float32`, 1},
		{`,"template":"{{ .Foo"`, `template: :1: unclosed action`, 1},
		{"", `template: :1: function "new" not defined`, 2}, // the model's own template, which a newer Ollama may know
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newErrorBench(t, cluster.Ollama, func(int, bool) *http.Response { return respond(500, errorRecord(dialect.Generate, tc.message)) })
			b.fields = tc.fields
			status, body := b.ask(t, dialect.Generate, true, tc.prompts)
			if status != 500 || gjson.Get(body, "error").Str != tc.message || slices.Contains(b.results, cluster.Failed) != (tc.prompts > 1) {
				t.Errorf("%d %s, results %v", status, body, b.results)
			}
		})
	}
}
