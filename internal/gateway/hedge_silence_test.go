package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// timed is a piece of a stream, and the silence before it.
type timed struct {
	after time.Duration
	text  string
}

// times repeats pieces.
func times(n int, pieces ...timed) []timed { return slices.Repeat(pieces, n) }

// telling is a stream that comes piece by piece. Then it ends, or is silent if the last piece is "".
func telling(r *http.Request, kind string, pieces []timed) *http.Response {
	reader, writer := io.Pipe()
	context.AfterFunc(r.Context(), func() { _ = writer.CloseWithError(context.Cause(r.Context())) })
	go func() {
		for _, p := range pieces {
			select {
			case <-time.After(p.after):
			case <-r.Context().Done():
				return
			}
			if p.text == "" {
				return
			}
			if _, err := io.WriteString(writer, p.text); err != nil {
				return
			}
		}
		_ = writer.Close()
	}()
	resp := respond(http.StatusOK, "", "Content-Type", kind)
	resp.Body = reader
	return resp
}

// outcomes lends slots in order, and keeps how they were given back. For a request that another node serves already only
// idle nodes have one.
type outcomes struct {
	inOrder
	busy string // nodes that are
	kept *[]cluster.Outcome
}

func (s outcomes) Acquire(_ context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if lease := s.Try(r, tried); lease != nil {
		return lease, nil
	}
	return nil, cluster.ErrNobody
}

func (s outcomes) Try(r *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	if r.Purpose == cluster.ForHedge {
		for id := range strings.SplitSeq(s.busy, "") {
			tried = append(slices.Clip(tried), cluster.EngineID{Node: cluster.NodeID(id)})
		}
	}
	lease := s.inOrder.Try(r, tried)
	if lease != nil {
		i := len(*s.kept)
		*s.kept = append(*s.kept, cluster.Outcome{})
		lease.Done = func(o cluster.Outcome) { (*s.kept)[i] = o }
	}
	return lease
}

// slowly is a cluster whose nodes, a letter each, are engines of a kind.
type slowly struct {
	names string
	kind  cluster.EngineKind
	busy  string // nodes without a free slot
	mute  string // nodes whose engines answer nothing
}

// ask sends a request to the gateway of the first node, and returns what the client gets, the nodes that were asked and how
// the attempts went.
func (s slowly) ask(t *testing.T, path, body string, serve func(node string, r *http.Request) (*http.Response, error)) (text, nodes string, kept []cluster.Outcome) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var list []*cluster.Node
		for id := range strings.SplitSeq(s.names, "") {
			condition := cluster.EngineReady
			if strings.Contains(s.mute, id) {
				condition = cluster.EngineSilent
			}
			list = append(list, &cluster.Node{
				ID: cluster.NodeID(id), Name: id, Condition: cluster.Alive, State: cluster.Active,
				Engine: &cluster.Engine{Kind: s.kind, Abilities: abilitytest.Of(s.kind), Condition: condition, Routes: []string{path}},
				Models: []cluster.Model{{Name: "m", Digest: "1"}},
			})
		}
		var mu sync.Mutex // two nodes may be asked at a time
		mux := gatewayOf(t, outcomes{list, s.busy, &kept}, list, func(node string, r *http.Request) (*http.Response, error) {
			mu.Lock()
			nodes += node
			mu.Unlock()
			return serve(node, r)
		})
		text = do(mux, "POST", path, body).Body.String()
		synctest.Wait()
	})
	return text, nodes, kept
}

const (
	chatChunk  = `data: {"id":"1","object":"chat.completion.chunk","created":1,"model":"m","choices":[{"index":0,"delta":{"content":"a"},"finish_reason":null}]}` + "\n\n"
	chatRole   = `data: {"id":"1","object":"chat.completion.chunk","created":1,"model":"m","choices":[{"index":0,"delta":{"role":"assistant","content":null},"finish_reason":null}]}` + "\n\n"
	chatStop   = `data: {"id":"1","object":"chat.completion.chunk","created":1,"model":"m","choices":[{"index":0,"delta":{},"finish_reason":"stop"}]}` + "\n\n" + "data: [DONE]\n\n"
	chatPing   = ":\n\n"
	chatStream = `{"model":"m","messages":[{"role":"user","content":"x"}],"stream":true,"temperature":0}`
	events     = "text/event-stream"
	lines      = "application/x-ndjson"
)

func TestWhoAnswersWhenTheFirstIsSilent(t *testing.T) {
	response := func(after time.Duration) []timed {
		return slices.Concat([]timed{{after, chatChunk}}, times(9, timed{20 * time.Millisecond, chatChunk}), []timed{{0, chatStop}})
	}
	const hour = time.Hour
	for _, tc := range []struct {
		name   string
		slow   slowly
		a, b   []timed
		asked  string
		after  time.Duration
		stream bool
	}{
		{"within ten seconds only the first is asked", slowly{}, response(9 * time.Second), response(0), "a", 9 * time.Second, true},
		{"an idle node is asked besides after ten", slowly{}, response(hour), response(time.Second), "ab", 11 * time.Second, true},
		{"the first goes on while the other is slower", slowly{}, response(15 * time.Second), response(20 * time.Second), "ab", 15 * time.Second, true},
		{"without another node it is waited for", slowly{names: "a"}, response(hour), nil, "a", hour, true},
		{"a busy node is left alone", slowly{busy: "b"}, response(hour), response(0), "a", hour, true},
		{"a busy node is asked, and soon, if the engine answers nothing", slowly{busy: "b", mute: "a"}, response(hour), response(0), "ab", 1500 * time.Millisecond, true},
		{"a comment is no answer", slowly{}, append(times(50, timed{time.Second, chatPing}), response(0)...), response(time.Second), "ab", 11 * time.Second, true},
		{"an answer that is wanted whole", slowly{}, response(hour), response(time.Second), "ab", 11 * time.Second, false},
		{"a prompt that is read", slowly{names: "a"}, append(times(50, timed{time.Second, chatRole}), response(time.Second)...), nil, "a", 51 * time.Second, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.slow.names == "" {
				tc.slow.names = "ab"
			}
			tc.slow.kind = cluster.LlamaServer
			var began, ended time.Time
			body := chatStream
			if !tc.stream {
				body = strings.Replace(body, "true", "false", 1)
			}
			text, nodes, kept := tc.slow.ask(t, "/v1/chat/completions", body, func(node string, r *http.Request) (*http.Response, error) {
				if node == "a" {
					began = time.Now()
					context.AfterFunc(r.Context(), func() { ended = time.Now() })
					return telling(r, events, tc.a), nil
				}
				return telling(r, events, tc.b), nil
			})
			got := said{text: gjson.Get(text, "choices.0.message.content").Str, ends: 1}
			if tc.stream {
				got = listen(t, "/v1/chat/completions", text)
			}
			if nodes != tc.asked || got.text != "aaaaaaaaaa" || got.ends != 1 || got.failures != 0 {
				t.Errorf("asked %s: %+v\n%.500s", nodes, got, text)
			}
			if took := ended.Sub(began); took < tc.after || took > tc.after+time.Second {
				t.Errorf("the first was let go after %v, want %v", took, tc.after)
			}
			if len(nodes) == 1 && kept[0].First != tc.after {
				t.Errorf("the first token came after %v, want %v", kept[0].First, tc.after)
			}
		})
	}
	t.Run("it dies while another is asked", func(t *testing.T) {
		text, nodes, _ := slowly{names: "ab", kind: cluster.LlamaServer}.ask(t, "/v1/chat/completions", chatStream, func(node string, r *http.Request) (*http.Response, error) {
			if node == "a" {
				select {
				case <-time.After(12 * time.Second):
				case <-r.Context().Done():
				}
				return nil, errors.New("connection reset")
			}
			return telling(r, events, response(5*time.Second)), nil
		})
		if got := listen(t, "/v1/chat/completions", text); nodes != "ab" || got.text != "aaaaaaaaaa" || got.ends != 1 {
			t.Errorf("asked %s: %+v\n%.500s", nodes, got, text)
		}
	})
}

func TestASilenceInTheMiddleEndsNoResponse(t *testing.T) {
	tokens := times(10, timed{20 * time.Millisecond, chatChunk})
	rest := []timed{{0, chatChunk}, {0, chatStop}}
	const hour = time.Hour
	for _, tc := range []struct {
		name  string
		slow  slowly
		a, b  []timed
		asked string
		text  int
		goes  cluster.Result // how the first went
	}{
		{"without another node it is waited for", slowly{names: "a"}, slices.Concat(tokens, []timed{{hour, chatChunk}, {0, chatStop}}), nil, "a", 11, cluster.Answered},
		{"another one goes on that is idle", slowly{}, slices.Concat(tokens, []timed{{hour, ""}}), rest, "ab", 11, cluster.Overloaded},
		{"the first goes on while the other is slower", slowly{}, slices.Concat(tokens, []timed{{4 * time.Second, chatChunk}, {0, chatStop}}), []timed{{hour, chatChunk}}, "ab", 11, cluster.Answered},
		{"a busy node is left alone at first", slowly{busy: "b"}, slices.Concat(tokens, []timed{{9 * time.Second, chatChunk}, {0, chatStop}}), rest, "a", 11, cluster.Answered},
		{"a busy node goes on after ten seconds", slowly{busy: "b"}, slices.Concat(tokens, []timed{{11 * time.Second, ""}}), rest, "ab", 11, cluster.Overloaded},
		{"a busy node goes on if the engine answers nothing", slowly{busy: "b", mute: "a"}, slices.Concat(tokens, []timed{{hour, ""}}), rest, "ab", 11, cluster.Overloaded},
		{"pings do not save it", slowly{}, slices.Concat(tokens, times(1000, timed{30 * time.Millisecond, chatPing})), rest, "ab", 11, cluster.Overloaded},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.slow.names == "" {
				tc.slow.names = "ab"
			}
			tc.slow.kind = cluster.LlamaServer
			text, nodes, kept := tc.slow.ask(t, "/v1/chat/completions", chatStream, func(node string, r *http.Request) (*http.Response, error) {
				if node == "a" {
					return telling(r, events, tc.a), nil
				}
				return telling(r, events, tc.b), nil
			})
			if got := listen(t, "/v1/chat/completions", text); nodes != tc.asked || got.text != strings.Repeat("a", tc.text) || got.ends != 1 || got.failures != 0 {
				t.Errorf("asked %s: %+v\n%.500s", nodes, got, text)
			}
			if kept[0].Result != tc.goes {
				t.Errorf("the first: %+v", kept[0])
			}
		})
	}
}

func TestAnotherResponseNeverReplacesASlowOne(t *testing.T) {
	const body = `{"model":"m","messages":[{"role":"user","content":"x"}],"stream":true,"response_format":{"type":"json_object"}}` // can only be repeated
	other := strings.ReplaceAll(chatChunk, `"a"`, `"b"`)
	text, nodes, _ := slowly{names: "ab", kind: cluster.LlamaServer}.ask(t, "/v1/chat/completions", body, func(node string, r *http.Request) (*http.Response, error) {
		if node == "a" {
			return telling(r, events, slices.Concat(times(10, timed{20 * time.Millisecond, chatChunk}), []timed{{time.Minute, chatChunk}, {0, chatStop}})), nil
		}
		return telling(r, events, times(20, timed{0, other})), nil
	})
	if got := listen(t, "/v1/chat/completions", text); !strings.Contains(nodes, "b") || got.text != strings.Repeat("a", 11) || got.ends != 1 || got.failures != 0 {
		t.Errorf("asked %s: %+v\n%.500s", nodes, got, text)
	}
}

func TestASilenceInWhichAnOllamaWritesIsWaitedFor(t *testing.T) {
	line := func(message string) string {
		return `{"model":"m","created_at":"T","message":{"role":"assistant","content":"",` + message + `},"done":false}` + "\n"
	}
	const chat = `{"model":"m","messages":[{"role":"user","content":"x"}],"options":{"temperature":0},`
	const end = `{"model":"m","created_at":"T","message":{"role":"assistant","content":""},"done":true,"done_reason":"stop"}` + "\n"
	const tools = chat + `"tools":[{"type":"function","function":{"name":"f"}}]}`
	call := line(`"tool_calls":[{"function":{"name":"f","arguments":{}}}]`)
	text := `{"model":"m","created_at":"T","message":{"role":"assistant","content":"{}"},"done":false}` + "\n"
	for _, tc := range []struct {
		name, body, mute string
		pieces           []timed
		another          bool
	}{
		{"a call", tools, "", []timed{{25 * time.Second, call}, {0, end}}, false},
		{"a call with the end", tools, "", []timed{{25 * time.Second, call + end}}, false},
		{"what became no call", tools, "", []timed{{25 * time.Second, end}}, false},
		{"a grammar behind the thinking", chat + `"format":"json"}`, "", []timed{{25 * time.Second, text}, {20 * time.Millisecond, text}, {20 * time.Millisecond, end}}, false},
		{"an engine that answers nothing", tools, "a", []timed{{time.Minute, end}}, true},
		{"without tools", chat + `"tools":[]}`, "", []timed{{time.Minute, text}, {0, end}}, true},
		{"in the grammar", chat + `"format":"json"}`, "", []timed{{20 * time.Millisecond, text}, {time.Minute, text}, {0, end}}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			pieces := slices.Concat(times(10, timed{20 * time.Millisecond, line(`"thinking":"a"`)}), tc.pieces)
			text, nodes, kept := slowly{names: "ab", kind: cluster.Ollama, mute: tc.mute}.ask(t, "/api/chat", tc.body,
				func(node string, r *http.Request) (*http.Response, error) { return telling(r, lines, pieces), nil })
			got := listen(t, "/api/chat", text)
			if (len(nodes) > 1) != tc.another || got.ends != 1 || got.thinking != "aaaaaaaaaa" {
				t.Fatalf("asked %s: %+v\n%.300s", nodes, got, text)
			}
			if !tc.another && kept[0].Result != cluster.Answered {
				t.Errorf("%+v", kept[0])
			}
		})
	}
}

func TestABrokenStreamAsksNobodyTooOften(t *testing.T) {
	const again = `{"model":"m","messages":[{"role":"user","content":"x"}],"stream":true,"temperature":0,"grammar":"root ::= [a]+"}`
	for name, tc := range map[string]struct {
		body string
		b    func(*http.Request) (*http.Response, error)
		most int // questions to b
	}{
		"one that is down":              {chatStream, refusedDial, 7},
		"one that asks for ten seconds": {chatStream, func(*http.Request) (*http.Response, error) { return respond(503, "busy", "Retry-After", "10"), nil }, 2},
		"one that refuses the request":  {again, func(*http.Request) (*http.Response, error) { return respond(400, "no"), nil }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			begun := false
			text, nodes, _ := slowly{names: "ab", kind: cluster.LlamaServer}.ask(t, "/v1/chat/completions", tc.body, func(node string, r *http.Request) (*http.Response, error) {
				switch {
				case !begun:
					begun = true
					return telling(r, events, []timed{{0, chatChunk}}), nil
				case node == "a":
					return refusedDial(r)
				}
				return tc.b(r)
			})
			if n := strings.Count(nodes, "b"); n < 1 || n > tc.most || listen(t, "/v1/chat/completions", text).failures != 1 {
				t.Errorf("asked %s, the other node more than %d times\n%.1000s", nodes, tc.most, text)
			}
		})
	}
}

func TestABrokenStreamWaitsForABusyNode(t *testing.T) {
	begun := false
	text, nodes, _ := slowly{names: "ab", kind: cluster.LlamaServer}.ask(t, "/v1/chat/completions", chatStream, func(node string, r *http.Request) (*http.Response, error) {
		switch {
		case !begun:
			begun = true
			return telling(r, events, []timed{{0, chatChunk}}), nil // and no end
		case node == "a":
			return refusedDial(r)
		}
		return telling(r, events, []timed{{10 * time.Minute, chatChunk}, {0, chatStop}}), nil
	})
	if got := listen(t, "/v1/chat/completions", text); got.text != "aa" || got.ends != 1 || got.failures != 0 {
		t.Errorf("asked %s: %+v\n%.300s", nodes, got, text)
	}
}

func TestARecordWithoutItsEndIsNotGluedToTheNext(t *testing.T) {
	for name, tc := range map[string]struct{ path, kind, body, rec, end string }{
		"a line":             {"/api/generate", lines, `{"model":"m","prompt":"x","format":"json"}`, `{"model":"m","created_at":"T","response":"a","done":false}`, "\n"},
		"an event":           {"/v1/chat/completions", events, chatStream, strings.TrimRight(chatChunk, "\n"), "\n\n"},
		"an event in a line": {"/v1/chat/completions", events, chatStream, strings.TrimSuffix(chatChunk, "\n"), "\n"},
	} {
		t.Run(name, func(t *testing.T) {
			begun := false
			text, _, _ := slowly{names: "ab", kind: cluster.LlamaServer}.ask(t, tc.path, tc.body, func(_ string, r *http.Request) (*http.Response, error) {
				if begun {
					return refusedDial(r)
				}
				begun = true
				return telling(r, tc.kind, []timed{{0, tc.rec + tc.end}, {0, tc.rec}}), nil
			})
			if got := listen(t, tc.path, text); got.text != "aa" || got.failures != 1 {
				t.Errorf("%+v\n%s", got, text)
			}
		})
	}
}

func TestALimitHoldsForTokensNotForRecords(t *testing.T) {
	for name, tc := range map[string]struct{ text, more string }{
		"with log probabilities": {`"logprobs":{"content":[{"token":"a"},{"token":"b"}]},`, ""},
		"with counts":            {"", `,"usage":{"prompt_tokens":1,"completion_tokens":2}`},
	} {
		t.Run(name, func(t *testing.T) {
			rec := `data: {"id":"1","object":"chat.completion.chunk","created":1,"model":"m","choices":[{"index":0,` + tc.text + `"delta":{"content":"ab"},"finish_reason":null}]` + tc.more + "}\n\n"
			var rest []byte
			slowly{names: "ab", kind: cluster.LlamaServer}.ask(t, "/v1/chat/completions", `{"model":"m","messages":[{"role":"user","content":"x"}],"stream":true,"temperature":0,"max_tokens":5}`,
				func(node string, r *http.Request) (*http.Response, error) {
					if node == "a" {
						return telling(r, events, []timed{{0, rec}}), nil
					}
					rest, _ = io.ReadAll(r.Body)
					return telling(r, events, []timed{{0, chatStop}}), nil
				})
			if !strings.Contains(string(rest), `"max_tokens":3`) {
				t.Errorf("two of five tokens were said, and the rest is asked for by %s", rest)
			}
		})
	}
}

func TestANodeThatFailedBesidesMayStillAnswer(t *testing.T) {
	asked := 0
	text, nodes, _ := slowly{names: "ab", kind: cluster.LlamaServer}.ask(t, "/v1/chat/completions", chatStream, func(node string, r *http.Request) (*http.Response, error) {
		if node == "a" { // silent, until it dies
			select {
			case <-time.After(20 * time.Second):
			case <-r.Context().Done():
			}
			return nil, errors.New("connection reset")
		}
		if asked++; asked == 1 {
			return nil, errors.New("connection reset")
		}
		return telling(r, events, []timed{{0, chatChunk}, {0, chatStop}}), nil
	})
	if got := listen(t, "/v1/chat/completions", text); nodes != "abb" || got.text != "a" || got.ends != 1 {
		t.Errorf("asked %s: %+v\n%.500s", nodes, got, text)
	}
}
