package gateway

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// chunkWith is a chunk that comes after a tenth of a second.
func chunkWith(member, text string) timed {
	return timed{100 * time.Millisecond, strings.Replace(chatChunk, `"content":"a"`, `"`+member+`":`+text, 1)}
}

func textChunk(text string) timed { return chunkWith("content", string(rawjson.Quote(text))) }

// callChunks are the pieces of a call, as a llama-server streams them.
func callChunks(index int, pieces ...string) []timed {
	all := []timed{chunkWith("tool_calls", fmt.Sprintf(`[{"index":%d,"id":"call_%[1]d","function":{"name":"weather","arguments":""}}]`, index))}
	for _, piece := range pieces {
		all = append(all, chunkWith("tool_calls", fmt.Sprintf(`[{"index":%d,"function":{"arguments":%q}}]`, index, piece)))
	}
	return all
}

var (
	hello    = []timed{textChunk("Let"), textChunk(" me")}
	callsEnd = []timed{{0, strings.Replace(chatStop, `"stop"`, `"tool_calls"`, 1)}}
)

// agentsResponse is what a client gets from two llama-servers, and what they were asked.
type agentsResponse struct {
	said
	stream   string
	calls    string // the arguments of all calls
	halfCall bool
	asked    []string
}

// askLlamas sends a request to two llama-servers that have one route. Each request to them gets the next of the responses, in chunks.
func askLlamas(t *testing.T, path, engineRoute, more string, responses ...[]timed) (got agentsResponse) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("a", "b")
		for _, n := range nodes {
			n.Engine = &cluster.Engine{Kind: cluster.LlamaServer, Abilities: abilitytest.Of(cluster.LlamaServer), Condition: cluster.EngineReady, Routes: []string{engineRoute}}
		}
		var mu sync.Mutex
		mux := gatewayOf(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
			body, _ := io.ReadAll(r.Body)
			mu.Lock()
			got.asked = append(got.asked, string(body))
			resp := telling(r, events, responses[min(len(got.asked), len(responses))-1])
			mu.Unlock()
			form, _ := dialect.FormOf(engineRoute)
			if form == dialect.ChatCompletions {
				return resp, nil
			}
			asked := dialect.Asked{Form: form, Stream: true, Request: body}
			return resp, asked.TranslateResponse(resp, dialect.ChatCompletions, time.Now())
		})
		got.stream = do(mux, "POST", path, bodyFor(path, "m", "hi", `"stream":true,`+more)).Body.String()
		synctest.Wait()
	})
	got.said = listen(t, path, got.stream)
	form, _ := dialect.FormOf(path)
	tracker := dialect.NewTracker(form, false)
	for rest := []byte(got.stream); form.Split(rest) > 0; rest = rest[form.Split(rest):] {
		for _, c := range tracker.Follow(rest[:form.Split(rest)]).Calls {
			got.calls += dialect.Unescape(c.Arguments) + string(c.Object)
		}
	}
	got.halfCall = tracker.HalfCall()
	return got
}

// onEveryWay runs a test for each chat route, with engines that have that route, and with engines that have only chat completions.
func onEveryWay(t *testing.T, feature string, test func(t *testing.T, ask func(responses ...[]timed) agentsResponse, path, engineRoute string)) {
	var in map[string]string
	for _, f := range features {
		if f.name == feature {
			in = f.in
		}
	}
	for _, path := range []string{dialect.ChatRoute, dialect.ChatCompletionsRoute, dialect.MessagesRoute, dialect.ResponsesRoute} {
		for _, engineRoute := range slices.Compact([]string{dialect.ChatCompletionsRoute, path}) {
			if engineRoute == dialect.ChatRoute {
				continue
			}
			t.Run(path+" to "+engineRoute, func(t *testing.T) {
				test(t, func(responses ...[]timed) agentsResponse {
					return askLlamas(t, path, engineRoute, in[path], responses...)
				}, path, engineRoute)
			})
		}
	}
}

func (a agentsResponse) endsWith(t *testing.T, text, calls string, requests int) {
	t.Helper()
	if a.text != text || a.calls != calls || a.halfCall || a.ends != 1 || a.failures != 0 || len(a.asked) != requests {
		t.Errorf("%d requests, calls %s: %+v\n%s", len(a.asked), a.calls, a.said, a.stream)
	}
}

func (a agentsResponse) isRetried(t *testing.T, requests int) {
	t.Helper()
	if a.ends != 0 || a.failures != 1 || !strings.Contains(a.stream, `"502 server error: `) || len(a.asked) != requests {
		t.Errorf("%d requests: %+v\n%s", len(a.asked), a.said, a.stream)
	}
}

func TestHalfAStreamedCallIsWrittenAnewByTheNextEngine(t *testing.T) {
	failure := []timed{{0, `data: {"error":{"message":"out of memory"}}` + "\n\n"}}
	onEveryWay(t, "tools", func(t *testing.T, ask func(...[]timed) agentsResponse, _, _ string) {
		half := slices.Concat(hello, callChunks(0, `{"city":`, `"Ro`))
		rest := slices.Concat([]timed{textChunk(" look")}, callChunks(0, `{"city":`, `"Oslo"}`), callChunks(1, `{}`), callsEnd)
		for _, first := range [][]timed{half, slices.Concat(half, failure)} {
			got := ask(first, rest)
			if got.endsWith(t, "Let me look", `{"city":"Oslo"}{}`, 2); !strings.Contains(got.asked[1], `"Let me"`) {
				t.Errorf("the second engine got %s", got.asked[1])
			}
		}
	})
}

func TestHalfASecondCallIsMadeAgainAfterTheSameFirstOne(t *testing.T) {
	onEveryWay(t, "tools", func(t *testing.T, ask func(...[]timed) agentsResponse, _, _ string) {
		first := callChunks(0, `{"city":`, `"Rome"}`)
		broken := slices.Concat(hello, first, callChunks(1, `{"city":`))
		got := ask(broken, slices.Concat([]timed{chunkWith("content", `"\n"`)}, first, callChunks(1, `{"city":`, `"Oslo"}`), callsEnd))
		got.endsWith(t, "Let me", `{"city":"Rome"}{"city":"Oslo"}`, 2)

		// The other engine neither continues nor regenerates the first call.
		ask(broken, slices.Concat(callChunks(0, `{"city":"Bern"}`), callsEnd)).isRetried(t, 3)
	})
}

func TestThinkingBeforeHalfACallBeginsAgain(t *testing.T) {
	onEveryWay(t, "tools", func(t *testing.T, ask func(...[]timed) agentsResponse, _, _ string) {
		thinks := func(text string) []timed { return []timed{chunkWith("reasoning_content", `"`+text+`"`)} }
		got := ask(slices.Concat(thinks("Hm"), callChunks(0, `{"city":`)), slices.Concat(thinks("Ah"), callChunks(0, `{}`), callsEnd))
		if got.endsWith(t, "", `{}`, 2); got.thinking != "Hm\n\nAh" {
			t.Errorf("it thinks %q", got.thinking)
		}
	})
}

func TestALongCallIsStreamedAndNeverLooksWholeIfItBreaks(t *testing.T) {
	long := slices.Concat(hello, callChunks(0, `{"city":"`), times(100, callChunks(0, "o")[1]))
	whole := slices.Concat(long, callChunks(0, `"}`)[1:], callsEnd)
	onEveryWay(t, "tools", func(t *testing.T, ask func(...[]timed) agentsResponse, path, engineRoute string) {
		want := `{"city":"` + strings.Repeat("o", 100) + `"}`
		got := ask(whole)
		got.endsWith(t, "Let me", want, 1) // slow is not broken
		sent := ""
		for _, piece := range whole {
			sent += piece.text
		}
		if path == dialect.ChatCompletionsRoute && got.stream != sent {
			t.Errorf("the engine's bytes have changed:\n%s", got.stream)
		}
		if got = ask(long, whole[2:]); path == dialect.ChatRoute { // this form has no pieces
			got.endsWith(t, "Let me", want, 2)
		} else if got.isRetried(t, 1); !got.halfCall {
			t.Errorf("the call looks whole, or was never seen:\n%s", got.stream)
		}
	})
}

func TestACallThatTheModelLeavesHalfIsGeneratedOnceOnATranslatedRoute(t *testing.T) {
	onEveryWay(t, "tools", func(t *testing.T, ask func(...[]timed) agentsResponse, path, engineRoute string) {
		if path != engineRoute {
			ask(slices.Concat(hello, callChunks(0, `{"city":`), callsEnd)).isRetried(t, 1)
		}
	})
}

func TestARestThatThinksAgainIsNotJoinedToTheText(t *testing.T) {
	onEveryWay(t, "tools", func(t *testing.T, ask func(...[]timed) agentsResponse, _, _ string) {
		anew := []timed{chunkWith("reasoning_content", `"Hm"`), textChunk("Well"), {0, chatStop}}
		ask(hello, anew, slices.Concat(hello, []timed{textChunk(" see"), {0, chatStop}})).endsWith(t, "Let me see", "", 3)
		got := ask(hello, anew)
		if got.isRetried(t, 3); got.text != "Let me" || got.thinking != "" {
			t.Errorf("%+v", got.said)
		}
	})
}

func TestTheRestOfJSONCountsOnlyIfTheWholeIsValid(t *testing.T) {
	onEveryWay(t, "schema", func(t *testing.T, ask func(...[]timed) agentsResponse, _, _ string) {
		begun := []timed{textChunk(`{"city":`), textChunk(`"R`)}
		ask(begun, []timed{textChunk(`ome`), textChunk(`"}`), {0, chatStop}}).endsWith(t, `{"city":"Rome"}`, "", 2)
		slow := timed{time.Minute, textChunk(`"}`).text}
		ask(begun, []timed{textChunk(`ome`), slow, {0, chatStop}}).endsWith(t, `{"city":"Rome"}`, "", 2)
		for _, wrong := range []string{`{"city":"Oslo"}`, `"}`, `ome","land":"I"}`, `ome"} Enjoy!`, `ome`} {
			got := ask(begun, []timed{textChunk(wrong), {0, chatStop}})
			if got.isRetried(t, 3); got.text != `{"city":"R` {
				t.Errorf("with %s the client has %s", wrong, got.text)
			}
		}
	})
}
