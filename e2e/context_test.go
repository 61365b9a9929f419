package e2e

import (
	"fmt"
	"net/http"
	"strconv"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestSmokeALongPromptIsReadWholeOnTheNodeThatHoldsIt(t *testing.T) {
	testenv.Tier(t, "short")
	t.Parallel()
	narrow, wide := newWindowNode(t, "narrow", narrowWindow), newWindowNode(t, "wide", wideWindow)
	formWithM(t, narrow, wide)

	for _, route := range promptRoutes {
		if node := route.expectWhole(t, narrow.url, "m", longPrompt); node != wide.name {
			t.Errorf("%s: %q has served the long prompt, want %s", route.path, node, wide.name)
		}
		if node := route.expectWhole(t, wide.url, "m", 20); node != narrow.name {
			t.Errorf("%s: %q has served a short prompt, want %s", route.path, node, narrow.name)
		}
	}
	for _, n := range []windowNode{narrow, wide} {
		if loads, truncations := loadsIn(n.ollama.program), n.ollama.truncations(); loads != 1 || truncations != 0 {
			t.Errorf("%s: got %d loads and %d truncations, want one load and none", n.name, loads, truncations)
		}
	}
}

// The model was trained for the prompt, so only the owners' OLLAMA_CONTEXT_LENGTH is in its way.
func TestAPromptThatNoWindowHoldsGetsOllamasOwnResponse(t *testing.T) {
	testenv.Tier(t, "e2e", "ci")
	t.Parallel()
	narrow, wide := newWindowNode(t, "narrow", narrowWindow), newWindowNode(t, "wide", wideWindow)
	formWithM(t, narrow, wide)

	// The first round finds the model unloaded.
	for range 2 {
		for _, route := range promptRoutes {
			body := route.request("m", wordsOf(overlongPrompt))
			status, header, text := askHeader(t, "POST", narrow.url+route.path, body)
			wantStatus, wantText := ask(t, "POST", wide.ollama.url+route.path, body)

			if got, want := route.outcome(status, text), route.outcome(wantStatus, wantText); got != want {
				t.Errorf("%s: got %s, want Ollama's own %s", route.path, got, want)
			}
			if isRefused := status == http.StatusBadRequest; isRefused != route.refuses {
				t.Errorf("%s: got status %d, want a refusal: %t", route.path, status, route.refuses)
			}
			if got := header.Get("X-Ollamamax-Cut"); !route.refuses && got != strconv.Itoa(wideWindow) {
				t.Errorf("%s: got X-Ollamamax-Cut %q, want %d", route.path, got, wideWindow)
			}
		}
	}

	for _, n := range []windowNode{narrow, wide} {
		if loads := loadsIn(n.ollama.program); loads > 1 {
			t.Errorf("%s: got %d loads, want at most one", n.name, loads)
		}
	}
	if wide.ollama.truncations() == 0 {
		t.Error("the log shows no truncation, so other tests cannot rely on it")
	}
}

func TestANumCtxSharesTheLoadedWindow(t *testing.T) {
	testenv.Tier(t, "e2e", "ci")
	t.Parallel()
	o := ollamaWithWindow(t, 0)
	_, node := startReadyNode(t, "--engine-url", o.url)

	for _, step := range []struct {
		tokens        int
		options       string
		window, loads int
	}{
		{20, ``, trainedWindow, 1},
		{20, `"num_ctx":512`, trainedWindow, 1},
		{700, `"num_ctx":1024`, trainedWindow, 1},
		{20, ``, trainedWindow, 1},
		{700, `"num_ctx":512`, 512, 2}, // the client's own window decides where its prompt is truncated
	} {
		body := fmt.Sprintf(`{"model":"m","stream":false,"prompt":%q,"options":{%s}}`, wordsOf(step.tokens), step.options)
		if status, text := ask(t, "POST", node+"/api/generate", body); status != http.StatusOK {
			t.Fatalf("%d tokens with {%s}: got %d %s, want a response", step.tokens, step.options, status, text)
		}

		_, listed := ask(t, "GET", o.url+"/api/ps", "")
		window, loads := int(gjson.Get(listed, "models.0.context_length").Int()), loadsIn(o.program)
		if window != step.window || loads != step.loads {
			t.Errorf("%d tokens with {%s}: got a window of %d after %d loads, want %d after %d",
				step.tokens, step.options, window, loads, step.window, step.loads)
		}
	}
}

func TestImpossibleWindowsGetOllamasOwnResponses(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	alone, behind := ollamaWithWindow(t, narrowWindow), ollamaWithWindow(t, narrowWindow)
	_, node := startReadyNode(t, "--engine-url", behind.url)

	for _, tc := range []struct {
		tokens int
		fields string
	}{
		{3000, ``}, {9000, `,"truncate":false`}, // more than the model was trained for
		{700, `,"options":{"num_ctx":0}`}, {700, `,"options":{"num_ctx":-5}`}, {700, `,"options":{"num_ctx":1000000000}`},
	} {
		describe := func(url string) string {
			status, text := ask(t, "POST", url+"/api/generate", fmt.Sprintf(`{"model":"m","stream":false,"prompt":%q%s}`, wordsOf(tc.tokens), tc.fields))
			return fmt.Sprint(status, " ", gjson.Get(text, "[response,prompt_eval_count,error]").Raw)
		}
		if want, got := describe(alone.url), describe(node); got != want {
			t.Errorf("%d tokens%s: %s, and from Ollama alone %s", tc.tokens, tc.fields, got, want)
		}
	}
	if got, want := loadsIn(behind.program), loadsIn(alone.program); got > want {
		t.Errorf("%d loads, and with Ollama alone %d", got, want)
	}
}

// A node of previousRelease grows a window by itself, so each long prompt may be served by either node. Only the wide one has the model far.
func TestLongPromptsPassBetweenThePreviousReleaseAndThisOne(t *testing.T) {
	testenv.Tier(t, "releases")
	t.Parallel()
	for _, old := range []string{"narrow", "wide"} {
		t.Run(old+" is the previous release", func(t *testing.T) {
			t.Parallel()
			narrow, wide := newWindowNode(t, "narrow", narrowWindow), newWindowNode(t, "wide", wideWindow)
			map[string]windowNode{"narrow": narrow, "wide": wide}[old].executable = releaseProgram(t, previousRelease)
			createFrom(t, wide.ollama.url, "far", "m", map[string]any{"system": "Be brief."})
			formWithM(t, narrow, wide)

			for _, route := range promptRoutes {
				route.expectWhole(t, narrow.url, "far", longPrompt)
				route.expectWhole(t, wide.url, "m", longPrompt)
				route.expectWhole(t, narrow.url, "m", longPrompt)
			}

			for _, entry := range []windowNode{narrow, wide} {
				for _, route := range promptRoutes {
					status, header, text := askHeader(t, "POST", entry.url+route.path, route.request("m", wordsOf(2*trainedWindow)))
					// The previous release does not always notice that Ollama has dropped messages.
					isTruncated := status == http.StatusOK && (header.Get("X-Ollamamax-Cut") != "" || entry.name == old)
					isRefused := status == http.StatusBadRequest && route.refuses
					if !isTruncated && !isRefused {
						t.Errorf("%s at %s: got %d %v %s, want a reported truncation or Ollama's refusal", route.path, entry.name, status, header, text)
					}
				}
			}
		})
	}
}
