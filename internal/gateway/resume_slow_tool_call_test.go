package gateway

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// slowCall is a call whose engine is silent for a while before the last piece. Some parsers keep an argument until it is whole.
func slowCall(index int, silence time.Duration, pieces ...string) []timed {
	all := callChunks(index, pieces...)
	all[len(all)-1].after = silence
	return all
}

// askAlike asks three engines for a chat completion with tools. The first request gets first. Each later one gets text, unless it
// ends with a text of the assistant, and then rest.
func askAlike(t *testing.T, streamsTools bool, first, text, rest []timed) (calls string, took time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("a", "b", "c")
		for _, n := range nodes {
			n.Engine = &cluster.Engine{
				Kind: cluster.LlamaServer, Condition: cluster.EngineReady, Routes: []string{dialect.ChatCompletionsRoute},
				Abilities: &cluster.Abilities{Continues: cluster.ByPrefill, StreamsTools: streamsTools},
			}
		}
		var asked atomic.Int32
		mux := gatewayOf(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
			body, _ := io.ReadAll(r.Body)
			switch {
			case asked.Add(1) == 1:
				return telling(r, events, first), nil
			case gjson.GetBytes(body, "messages.@reverse.0.role").Str == "assistant":
				return telling(r, events, rest), nil
			}
			return telling(r, events, slices.Concat(text, rest)), nil
		})
		began := time.Now()
		body := bodyFor(dialect.ChatCompletionsRoute, "m", "hi", oneTool+`"stream":true`)
		stream := do(mux, "POST", dialect.ChatCompletionsRoute, body, "X-Deadline", "20m").Body.String()
		took = time.Since(began)
		for line := range strings.Lines(stream) {
			calls += gjson.Get(strings.TrimPrefix(line, "data: "), "choices.0.delta.tool_calls.0.function.arguments").Str
		}
		if got := listen(t, dialect.ChatCompletionsRoute, stream); got.ends != 1 || got.failures != 0 {
			t.Errorf("after %v and %d requests: %+v", took, asked.Load(), got)
		}
		synctest.Wait()
	})
	return calls, took
}

func TestAnEngineThatIsSilentInsideACallIsOvertakenOnlyByAWholeCall(t *testing.T) {
	const long = 2 * time.Minute
	slow := slices.Concat(slowCall(0, long, `{"file":`, `"long"}`), callsEnd)
	frozen := slices.Concat(callChunks(0, `{"other":`), []timed{{0, ""}})
	for _, streamsTools := range []bool{true, false} {
		for _, text := range [][]timed{hello, nil} {
			calls, took := askAlike(t, streamsTools, slices.Concat(text, slow), text, slow)
			if calls != `{"file":"long"}` || took > long+time.Second {
				t.Errorf("healthy, streams %v, %d words: %s after %v", streamsTools, len(text), calls, took)
			}
			calls, took = askAlike(t, streamsTools, slices.Concat(text, frozen), text, slow)
			if calls != `{"file":"long"}` || took > long+32*time.Second {
				t.Errorf("frozen, streams %v, %d words: %s after %v", streamsTools, len(text), calls, took)
			}
		}
	}
}

func TestARestWithAShortAndALongCallComesToItsEnd(t *testing.T) {
	const long = 2 * time.Minute
	whole := func(after time.Duration, call string) []timed { // as an Ollama sends it
		return []timed{{after, chunkWith("tool_calls", call).text}}
	}
	rest := slices.Concat(
		whole(0, `[{"index":0,"id":"a","function":{"name":"f","arguments":"{\"n\":1}"}}]`),
		whole(long, `[{"index":1,"id":"b","function":{"name":"f","arguments":"{\"n\":2}"}}]`), callsEnd)
	if calls, took := askAlike(t, false, hello, hello, rest); calls != `{"n":1}{"n":2}` || took > long+time.Second {
		t.Errorf("%s after %v", calls, took)
	}
}

func TestBracesInTheTextOfACallDoNotEndItIfEachPieceHasTheID(t *testing.T) {
	half := callChunks(0, `{"code":"func f() `, `{}`, ` // and`)
	for i := 1; i < len(half); i++ {
		half[i].text = strings.Replace(half[i].text, `"function"`, `"id":"call_0","function"`, 1)
	}
	rest := slices.Concat(callChunks(0, `{"code":"x"}`), callsEnd)
	if calls, _ := askAlike(t, true, slices.Concat(hello, half), hello, rest); calls != `{"code":"x"}` {
		t.Errorf("the answer ends properly with the arguments %s", calls)
	}
}
