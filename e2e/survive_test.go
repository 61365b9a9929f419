package e2e

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

var (
	thinkTags = [2]string{"<think>\n", "\n</think>\n\n"}
	xmlCall   = [2]string{"\n\n<tool_call>\n<function=run>\n<parameter=what>\n", "\n</parameter>\n</function>\n</tool_call>"}
	jsonCall  = [2]string{"\n<tool_call>\n" + `{"name": "run", "arguments": {"what": "`, `"}}` + "\n</tool_call>"}
	pairCall  = [2]string{"<tool_call>run\n<arg_key>what</arg_key>\n<arg_value>", "</arg_value>\n</tool_call>"}
	lfmCall   = [2]string{`<|tool_call_start|>[run(what="`, `")]<|tool_call_end|>`}
)

// openTemplate is a Go template with thinking and tools that leaves a last message open.
const openTemplate = `{{ range .Tools }}{{ . }}{{ end }}{{ range $i, $m := .Messages }}{{ $last := eq (len (slice $.Messages $i)) 1 }}` +
	`[{{ .Role }}]{{ if .Thinking }}<think>{{ .Thinking }}</think>{{ end }}{{ .Content }}` +
	`{{ if .ToolCalls }}<tool_call>{{ range .ToolCalls }}{"name": "{{ .Function.Name }}", "arguments": {{ .Function.Arguments }}}{{ end }}</tool_call>{{ end }}` +
	`{{ if not $last }}[end]{{ else if ne .Role "assistant" }}[end][assistant]{{ end }}{{ end }}`

// families has the first three for `make test-all`. e2e/README.md lists them all.
var families = []family{
	{name: "qwen3.5", renderer: "qwen3.5", parser: "qwen3.5", think: thinkTags, call: xmlCall, holdsCalls: true},
	{
		name: "gemma4", renderer: "gemma4-large", parser: "gemma4", closes: true, think: [2]string{"<|channel>thought\n", "<channel|>"},
		call: [2]string{`<|tool_call>call:run{what:<|"|>`, `<|"|>}<tool_call|>`},
	},
	{name: "qwen3-vl-instruct", renderer: "qwen3-vl-instruct", parser: "qwen3-vl-instruct", call: jsonCall},

	{name: "qwen3.8", renderer: "qwen3.8", parser: "qwen3.5", think: thinkTags, call: xmlCall, holdsCalls: true},
	{name: "qwen3-coder", renderer: "qwen3-coder", parser: "qwen3-coder", call: xmlCall, holdsCalls: true},
	{name: "qwen3-vl-thinking", renderer: "qwen3-vl-thinking", parser: "qwen3-vl-thinking", alwaysThinks: true, think: thinkTags, call: jsonCall},
	{name: "lfm2", renderer: "lfm2", parser: "lfm2", call: lfmCall},
	{name: "lfm2-thinking", renderer: "lfm2-thinking", parser: "lfm2-thinking", think: thinkTags, call: lfmCall},
	{name: "olmo3", renderer: "olmo3", parser: "olmo3", oneCall: true, call: [2]string{`<function_calls>run(what="`, `")</function_calls>`}},
	{
		name: "cohere", renderer: "cohere", parser: "cohere", think: [2]string{"<|START_THINKING|>", "<|END_THINKING|>"},
		text: [2]string{"<|START_TEXT|>", "<|END_TEXT|>"},
		call: [2]string{`<|START_ACTION|>[{"tool_call_id": "0", "tool_name": "run", "parameters": {"what": "`, `"}}]<|END_ACTION|>`},
	},
	{name: "laguna", renderer: "laguna", parser: "laguna", think: thinkTags, call: pairCall, seam: "\n", lateThoughts: true},
	{name: "a Go template", template: openTemplate, think: [2]string{"<think>", "</think>"}, call: jsonCall},

	{name: "glm-4.7", renderer: "glm-4.7", parser: "glm-4.7", closes: true, think: thinkTags, call: pairCall},
	{name: "nemotron-3-nano", renderer: "nemotron-3-nano", parser: "nemotron-3-nano", closes: true, think: thinkTags, call: xmlCall, holdsCalls: true},
	{
		name: "deepseek3.1", renderer: "deepseek3.1", parser: "deepseek3", closes: true, think: thinkTags,
		call: [2]string{`<｜tool▁calls▁begin｜><｜tool▁call▁begin｜>run<｜tool▁sep｜>{"what":"`, `"}<｜tool▁call▁end｜><｜tool▁calls▁end｜>`},
	},
	{name: "cogito", renderer: "cogito", parser: "cogito", closes: true, think: thinkTags},
	{name: "olmo3-think", renderer: "olmo3-think", parser: "olmo3-think", closes: true, alwaysThinks: true, think: thinkTags},
	{name: "a parser that ignores a begun message", renderer: "qwen3.5", parser: "qwen3-thinking", closes: true, think: thinkTags, call: jsonCall},
}

// accidents has the rows of the table in internal/gateway/README.md.
var accidents = []accident{
	{name: "plain text", words: 9, after: "w4", seen: "w4"},
	{name: "thinking", thinks: true, words: 9, after: "t2", seen: "t2"},
	{name: "text after thinking", thinks: true, words: 9, after: "w4", seen: "w4"},
	{name: "thinking with tools", tools: true, thinks: true, words: 9, calls: 1, after: "t2", seen: "t2"},
	{name: "text with tools", tools: true, words: 9, calls: 1, after: "w4", seen: "w4"},
	{name: "text before two calls", tools: true, words: 9, calls: 2, after: "w4", seen: "w4"},
	{name: "text with tools after thinking", tools: true, thinks: true, words: 9, calls: 1, after: "w4", seen: "w4"},
	{name: "text with tools after a result", tools: true, result: true, words: 9, after: "w4", seen: "w4"},
	{name: "lines with tools", tools: true, lines: true, words: 9, after: "w4", seen: "w4"},
	{name: "a silent call", tools: true, calls: 1, after: "c0"},
	{name: "a silent call after thinking", tools: true, thinks: true, calls: 1, after: "c0", seen: "t4"},
	{name: "a silent call after text", tools: true, words: 9, calls: 1, after: "c0", seen: "w8"},
	{name: "a silent call after both", tools: true, thinks: true, words: 9, calls: 1, after: "c0", seen: "w8"},
	{name: "the second call", tools: true, agrees: true, words: 9, calls: 2, after: "c1", seen: "c0"},
	{name: "the second call after another first one", tools: true, words: 9, calls: 2, after: "c1", seen: "c0"},
	{name: "JSON", schema: true, words: 9, after: "w4", seen: "w4"},
	{name: "JSON after thinking", schema: true, thinks: true, words: 9, after: "w4", seen: "w4"},
	{name: "JSON that strays", schema: true, strays: true, words: 9, after: "w4", seen: "w4"},
}

func TestResponsesWithToolsSurviveOnAMachineThatSamplesDifferently(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	ollama := scriptedOllama(t, newest(t))
	for _, f := range families[:3] {
		t.Run(f.name, func(t *testing.T) { survive(t, ollama, f) })
	}
}

func TestFieldResponsesOfEveryRendererSurviveOrAreRetried(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	scripted := scriptedOllama(t, newest(t))
	for _, f := range families {
		t.Run(f.name, func(t *testing.T) { survive(t, scripted, f) })
	}
}

// survive begins every accident on every route on machine b, and kills that machine. Machine a must do the rest.
func survive(t *testing.T, ollama string, f family) {
	var all []accident
	var paths []string
	for _, a := range accidents {
		for _, path := range chatRoutes {
			if f.writes(a) && !(a.schema && path == "/v1/messages") { // Ollama has no format there
				all, paths = append(all, a), append(paths, path)
			}
		}
	}
	second, first := &scriptedMachine{family: f, accidents: all}, &scriptedMachine{family: f, accidents: all, dies: true}
	second.start(t, "a", ollama, "schedule: {policy: weighted, weights: {a: 1, b: 1000000}}\n")
	first.start(t, "b", ollama, "")
	form(t, second.member, first.member)

	streams := make([]lockedBuffer, len(all))
	var asking sync.WaitGroup
	defer asking.Wait()
	defer first.die()
	for i, a := range all {
		asking.Go(func() {
			resp, err := client.Post(second.url+paths[i], "application/json", strings.NewReader(a.request(paths[i], i)))
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			if _, err := io.Copy(&streams[i], resp.Body); err != nil || resp.StatusCode != http.StatusOK {
				t.Errorf("%s on %s: %d %v %s", a.name, paths[i], resp.StatusCode, err, &streams[i])
			}
		})
	}
	for i, a := range all {
		eventually(t, a.name+" on "+paths[i]+" is at its accident", func() bool {
			first.mu.Lock()
			defer first.mu.Unlock()
			return first.stopped[i] && (a.seen == "" || strings.Contains(streams[i].String(), a.seen+"b"))
		})
	}
	first.die()
	asking.Wait()

	retried := map[string]int{}
	for i, a := range all {
		got := readTurn(streams[i].String())
		if strings.HasPrefix(got.End, "502 server error: ") && f.mayLose(a) {
			retried[a.name]++
			hasNewCall := slices.ContainsFunc(got.Calls, func(call string) bool { return call != a.seen+"b" }) || len(got.Calls) > 1
			if strings.Contains(got.Thinking+got.Text, "a ") || strings.HasSuffix(got.Text, "a") || hasNewCall {
				t.Errorf("%s on %s has a part of the second answer before its error: %+v", a.name, paths[i], got)
			}
			continue
		}
		if diff := cmp.Diff(f.desired(a), tidy(got)); diff != "" || a.strays {
			t.Errorf("%s on %s (-want +got):\n%s\nthe second machine's prompt ends with %q", a.name, paths[i], diff, ending(second.prompts[i]))
		}
	}
	for i, a := range all {
		continued := a.thinks && !f.closes && !a.schema && strings.HasPrefix(a.seen, "w")
		if continued && !strings.Contains(second.prompts[i], "t4b") {
			t.Errorf("%s on %s goes on without its thinking, after %q", a.name, paths[i], ending(second.prompts[i]))
		}
	}
	by, _ := resumes(t, second.member)
	t.Logf("%d answers; ended in the error to retry: %v; resumes: %v", len(all), retried, by)
}

// writes tells whether a model of the family can write the response.
func (f family) writes(a accident) bool {
	switch {
	case a.thinks && f.think[0] == "", !a.thinks && f.alwaysThinks:
		return false
	case a.tools && f.call[0] == "", a.calls > 1 && f.oneCall, a.seen == "c0" && f.holdsCalls:
		return false
	}
	return true
}

// mayLose tells whether the response may end in the error that agents retry.
func (f family) mayLose(a accident) bool {
	switch {
	case a.strays:
		return true
	case a.seen == "c0":
		return !a.agrees || f.closes
	case !strings.HasPrefix(a.seen, "w"): // the client has no text
		return false
	}
	return f.closes && (a.tools || a.thinks)
}

func ending(prompt string) string { return prompt[max(0, len(prompt)-150):] }

// desired returns the turn that joins the client's part from machine b with the rest from machine a.
func (f family) desired(a accident) turn {
	words := func(letter string, from, to int, machine string) string {
		return strings.Join(numbered(letter, from, to, machine, a.lines), "")
	}
	want, had := turn{End: "text"}, 0
	if a.seen != "" {
		had = int(a.seen[1]-'0') + 1
	}
	switch {
	case a.seen == "c0":
		return turn{Text: words("w", 0, a.words, "b"), Calls: []string{"c0b", "c1a"}, End: "calls"}
	case strings.HasPrefix(a.seen, "t"):
		want.Thinking, had = words("t", 0, had, "b")+"\n\n"+words("t", 0, thoughts, "a"), 0
	case a.thinks:
		want.Thinking = words("t", 0, thoughts, "b")
	}
	rest := words("w", had, a.words, "a")
	if f.seam != "" && a.tools && had > 0 && rest != "" && !a.lines {
		rest = f.seam + rest[1:]
	}
	if want.Text = strings.TrimSpace(words("w", 0, had, "b") + rest); a.schema {
		want.Text = `{"a":"` + want.Text + `"}`
	}
	if want.Calls = slices.Clone([]string{"c0a", "c1a"}[:a.calls]); a.calls > 0 {
		want.End = "calls"
	}
	return want
}

// tidy removes the white space that parsers leave around the thinking and the text.
func tidy(got turn) turn {
	got.Thinking, got.Text = strings.TrimSpace(got.Thinking), strings.TrimSpace(got.Text)
	got.Calls = append([]string{}, got.Calls...)
	return got
}
