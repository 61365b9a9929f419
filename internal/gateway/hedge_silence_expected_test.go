package gateway

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	chatEnd  = `{"model":"m","created_at":"T","message":{"role":"assistant","content":""},"done":true,"done_reason":"stop"`
	oneTool  = `"tools":[{"type":"function","function":{"name":"f"}}],`
	wordTime = 20 * time.Millisecond
)

// wordsFrom returns the records of the words " w0", " w1" and so on, up to but without the last number.
func wordsFrom(from, to int) (pieces []timed) {
	for i := from; i < to; i++ {
		text := fmt.Sprintf(`{"model":"m","created_at":"T","message":{"role":"assistant","content":" w%d"},"done":false}`, i)
		pieces = append(pieces, timed{wordTime, text + "\n"})
	}
	return pieces
}

// silentCall is a tool call that takes a while, with the name of the node that generates it.
func silentCall(takes time.Duration, node string) []timed {
	const form = `{"model":"m","created_at":"T","message":{"role":"assistant","content":"",` +
		`"tool_calls":[{"function":{"name":"f","arguments":{"by":%q}}}]},"done":false}` + "\n"
	return []timed{{takes, fmt.Sprintf(form, node)}}
}

// scriptedOllamas is the gateway of two Ollamas with the real scheduler. The first prompt gets one response, and all later ones another.
// A response that is to go on behind a text lacks that text's words.
func scriptedOllamas(t *testing.T, first, later []timed) (h *holders, prompts *atomic.Int32) {
	h, prompts = newHolders(t, ollamaWith("a", "m", "1"), ollamaWith("b", "m", "1")), new(atomic.Int32)
	serve := transport(func(r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		last := gjson.GetBytes(body, "messages.@reverse.0")
		switch {
		case r.URL.Path == "/api/show":
			return respond(200, `{"template":"{{ .Prompt }}","model_info":{"general.architecture":"llama"}}`), nil
		case gjson.GetBytes(body, "_debug_render_only").Bool():
			return respond(200, `{"_debug_info":{"rendered_template":`+last.Get("content").Raw+`}}`), nil
		case prompts.Add(1) == 1:
			return telling(r, lines, first), nil
		}
		return telling(r, lines, later[strings.Count(last.Get("content").Str, " w"):]), nil
	})
	h.g.deps.Engines, h.g.deps.Peers = serve, serve
	return h, prompts
}

func TestAResponseInOneBodyIsNotHedgedWhileItIsProbablyBeingGenerated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHolders(t, ollamaWith("a", "m", "1"), ollamaWith("b", "m", "1"))
		var prompts atomic.Int32
		h.response = func(_ string, r *http.Request) (*http.Response, error) {
			prompts.Add(1)
			periodic.Sleep(r.Context(), 25*time.Second)
			return respond(http.StatusOK, `{"type":"message"}`), nil
		}

		w := do(h, http.MethodPost, "/v1/messages", bodyFor("/v1/messages", "m", "tell me", ""))
		if got := prompts.Load(); got != 1 || w.Code != http.StatusOK {
			t.Errorf("got status %d after %d prompts, want 200 after 1", w.Code, got)
		}
	})
}

func TestASilenceWithToolsEndsNoResponseAndAFrozenRunnerIsNoticed(t *testing.T) {
	frozen, end, ten := []timed{{0, ""}}, []timed{{0, chatEnd + "}\n"}}, wordsFrom(0, 10)
	const long = 5 * time.Minute
	fullStop := []timed{{0, strings.Replace(ten[0].text, " w0", ".", 1)}}
	thinks := func(word string) []timed {
		return times(10, timed{wordTime, `{"model":"m","created_at":"T","message":{"role":"assistant","content":"","thinking":"` + word + `"},"done":false}` + "\n"})
	}
	for name, tc := range map[string]struct {
		first, later []timed
		words        int
		calls        string        // who has written them
		after        time.Duration // the response ends within two seconds from then
		prompts      int32         // at most
	}{
		"frozen in the text": {slices.Concat(ten, frozen), slices.Concat(wordsFrom(0, 20), end), 20, "", 30 * time.Second, 2},
		"frozen in a call": {
			slices.Concat(ten, frozen), slices.Concat(ten, silentCall(time.Minute, "2"), end),
			10, "2", 90 * time.Second, 2,
		},
		"frozen at once": {frozen, slices.Concat(ten, end), 10, "", 30 * time.Second, 2},
		"a long call": {
			slices.Concat(ten, silentCall(long, "1"), end), slices.Concat(ten, silentCall(long, "2"), end),
			10, "1", long, 2,
		},
		"a long call, and the other machine has more words first": {
			slices.Concat(ten, silentCall(long, "1"), end),
			slices.Concat(wordsFrom(0, 20), silentCall(long, "2"), end), 10, "1", long, 2,
		},
		"a long call, and the other machine would make none": {
			slices.Concat(ten, silentCall(long, "1"), end), slices.Concat(ten, end),
			10, "1", long, 5,
		},
		"a long call after a sentence, and the other machine would only say more": {
			slices.Concat(ten, fullStop, silentCall(time.Minute, "1"), end), slices.Concat(wordsFrom(0, 20), end), 10, "1", time.Minute, 3,
		},
		"a long call at once, and a slower machine that speaks first": {
			slices.Concat(silentCall(2*time.Minute, "1"), end), slices.Concat(ten, silentCall(long, "2"), end), 0, "1", 2 * time.Minute, 2,
		},
		"a long second call": {
			slices.Concat(ten, silentCall(0, "1"), silentCall(long, "1"), end),
			slices.Concat(ten, silentCall(0, "1"), silentCall(long, "2"), end), 10, "11", long, 1,
		},
		"a long second call, which the other machine would not make": {
			slices.Concat(silentCall(0, "1"), silentCall(long, "1"), end), slices.Concat(silentCall(0, "1"), ten, end), 0, "11", long, 1,
		},
		"frozen in a second call": {
			slices.Concat(ten, silentCall(0, "1"), frozen), slices.Concat(ten, silentCall(0, "1"), silentCall(0, "2"), end),
			10, "12", 10 * time.Minute, 2,
		},
		"frozen behind the last call": {
			slices.Concat(ten, silentCall(0, "1"), frozen), slices.Concat(ten, silentCall(0, "1"), end),
			10, "1", 10 * time.Minute, 2,
		},
		"a long call after thinking, which the other machine does again": {
			slices.Concat(thinks("a"), silentCall(long, "1"), end),
			slices.Concat(thinks("b"), silentCall(long, "2"), end), 0, "1", long, 2,
		},
		"frozen while thinking": {
			slices.Concat(thinks("a"), frozen), slices.Concat(thinks("b"), silentCall(0, "2"), end),
			0, "2", 30 * time.Second, 2,
		},
		"frozen behind the last word": {slices.Concat(ten, frozen), slices.Concat(ten, end), 10, "", 16 * time.Minute, 7},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, prompts := scriptedOllamas(t, tc.first, tc.later)
				began := time.Now()
				text := do(h, "POST", "/api/chat", `{"model":"m",`+oneTool+`"messages":[{"role":"user","content":"x"}]}`, "X-Deadline", "1h").Body.String()
				took, got, calls, want := time.Since(began), listen(t, "/api/chat", text), "", ""
				for _, by := range gjson.Get(text, "..#.message.tool_calls.0.function.arguments.by").Array() {
					calls += by.Str
				}
				for i := range tc.words {
					want += fmt.Sprint(" w", i)
				}
				if strings.TrimSuffix(got.text, ".") != want || calls != tc.calls || got.ends != 1 || got.failures != 0 {
					t.Errorf("%+v, calls by %q", got, calls)
				}
				if took < tc.after || took > tc.after+2*time.Second || prompts.Load() > tc.prompts {
					t.Errorf("%d prompts in %v", prompts.Load(), took)
				}
			})
		})
	}
}

func TestTheReadingOfALongPromptIsNoSilence(t *testing.T) {
	response := func(after time.Duration) []timed {
		return slices.Concat([]timed{{after, wordsFrom(0, 1)[0].text}, {0, chatEnd + "}\n"}})
	}
	for name, tc := range map[string]struct {
		tokens       int
		first, later time.Duration // of reading
		prompts      int32
		after        time.Duration
	}{
		"five minutes for a long one":  {50_000, 5 * time.Minute, 0, 1, 5 * time.Minute},
		"five minutes for a short one": {100, 5 * time.Minute, 5 * time.Minute, 2, 5 * time.Minute},
		"frozen in a long one":         {5000, time.Hour, time.Second, 2, 61 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, prompts := scriptedOllamas(t, response(tc.first), response(tc.later))
			began := time.Now()
			body := `{"model":"m","options":{"num_ctx":4096},"truncate":false,"messages":[{"role":"user","content":"` + strings.Repeat("abc ", tc.tokens) + `"}]}`
			got, took := listen(t, "/api/chat", do(h, "POST", "/api/chat", body).Body.String()), time.Since(began)
			if got.text != " w0" || got.ends != 1 || prompts.Load() != tc.prompts || took < tc.after || took > tc.after+2*time.Second {
				t.Errorf("%s: %+v after %v and %d prompts", name, got, took, prompts.Load())
			}
		})
	}
}

func TestAResponseInOneBodyStartsOverOnlyBesideAFrozenRunner(t *testing.T) {
	end, begun := []timed{{0, chatEnd + "}\n"}}, slices.Concat(wordsFrom(0, 10), silentCall(0, "1"))
	for want, first := range map[string][]timed{
		`["1","1"]`: slices.Concat(begun, silentCall(5*time.Minute, "1"), end),
		`["2","2"]`: slices.Concat(begun, []timed{{0, ""}}),
	} {
		synctest.Test(t, func(t *testing.T) {
			h, _ := scriptedOllamas(t, first, slices.Concat(wordsFrom(0, 10), silentCall(0, "2"), silentCall(5*time.Minute, "2"), end))
			w := do(h, "POST", "/api/chat", `{"model":"m","stream":false,`+oneTool+`"messages":[{"role":"user","content":"x"}]}`, "X-Deadline", "1h")
			if got := gjson.Get(w.Body.String(), "message.tool_calls.#.function.arguments.by").Raw; got != want {
				t.Errorf("%d, calls by %s, want %s", w.Code, got, want)
			}
		})
	}
}
