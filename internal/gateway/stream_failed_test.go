package gateway

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// script is what a model generates.
type script struct {
	name                      string
	thinking, text, arguments []string
	finish                    string // the finish_reason of a chat completion
}

var (
	twoWords     = []string{"One", " two"}
	twoArguments = []string{`{"town":`, `"Oslo"}`}
	scripts      = []script{
		{name: "text", text: twoWords, finish: "stop"},
		{name: "thinking", thinking: []string{"Hm", " ah"}, text: twoWords, finish: "stop"},
		{name: "call", text: twoWords, arguments: twoArguments, finish: "tool_calls"},
	}
)

// fits reports whether an API format can carry the script.
func (s script) fits(form dialect.Form) bool {
	switch form {
	case dialect.Completions:
		return s.thinking == nil && s.arguments == nil
	case dialect.Generate:
		return s.arguments == nil
	}
	return true
}

// after returns what is left of the script if a request has the beginning of its text.
func (s script) after(request string) script {
	for n := len(s.text); n > 0; n-- {
		if strings.Contains(request, strings.Join(s.text[:n], "")+`"`) {
			s.thinking = nil
			s.text = s.text[n:]
			break
		}
	}
	return s
}

// response returns the script as an engine's stream, or as its one body.
func (s script) response(t *testing.T, form dialect.Form, stream bool) string {
	var chunks []timed
	for _, piece := range s.thinking {
		chunks = append(chunks, chunkWith("reasoning_content", `"`+piece+`"`))
	}
	for _, piece := range s.text {
		chunks = append(chunks, textChunk(piece))
	}
	if s.arguments != nil {
		chunks = append(chunks, callChunks(0, s.arguments...)...)
	}
	all := ""
	for _, chunk := range chunks {
		all += chunk.text
	}
	resp := streamOf(dialect.ChatCompletions, all+strings.Replace(chatStop, "stop", s.finish, 1))
	asked := dialect.Asked{Form: form, Model: "m", Stream: stream}
	if err := asked.TranslateResponse(resp, dialect.ChatCompletions, time.Now()); err != nil {
		t.Error(err)
	}
	body, _ := io.ReadAll(resp.Body)
	return string(body)
}

func recordsOf(form dialect.Form, stream string) (records []string) {
	for n := form.Split([]byte(stream)); n > 0; n = form.Split([]byte(stream)) {
		records = append(records, stream[:n])
		stream = stream[n:]
	}
	return records
}

func dataOf(record string) gjson.Result {
	return gjson.Parse(record[max(0, strings.Index(record, "{")):])
}

// namedEvent returns an event of /v1/responses or /v1/messages.
func namedEvent(kind, members string) string {
	return fmt.Sprintf("event: %s\ndata: {\"type\":%[1]q,%s}\n\n", kind, members)
}

// closeOpenPart returns the events that close the last item or block of a stream, if that is open.
func closeOpenPart(records []string) string {
	var open gjson.Result
	for _, record := range records {
		switch e := dataOf(record); e.Get("type").Str {
		case "response.output_item.added", "content_block_start":
			open = e
		case "response.output_item.done", "content_block_stop":
			open = gjson.Result{}
		}
	}
	if !open.Exists() {
		return ""
	}
	if index := open.Get("index"); index.Exists() {
		return namedEvent("content_block_stop", `"index":`+index.Raw)
	}
	index := `"output_index":` + open.Get("output_index").Raw
	ofItem := index + `,"item_id":` + open.Get("item.id").Raw
	item := strings.Replace(open.Get("item").Raw, "in_progress", "incomplete", 1)
	itemDone := namedEvent("response.output_item.done", index+`,"item":`+item)
	switch open.Get("item.type").Str {
	case "reasoning":
		return namedEvent("response.reasoning_summary_text.done", ofItem) + itemDone
	case "message":
		return namedEvent("response.output_text.done", ofItem) + namedEvent("response.content_part.done", ofItem) + itemDone
	}
	return namedEvent("response.function_call_arguments.done", ofItem) + itemDone
}

// failedEnds returns the ways in which engines end a failed stream after these records.
func failedEnds(form dialect.Form, sent []string, message string) map[string]string {
	ends := map[string]string{"an error": errorRecord(form, message)}
	switch form {
	case dialect.ChatCompletions, dialect.Completions:
		ends["an abort"] = strings.Replace(chatStop, "stop", "abort", 1)
	case dialect.Messages:
		ends["a closed block"] = closeOpenPart(sent) + errorRecord(form, message)
	case dialect.Responses:
		failed := fmt.Sprintf(`"response":{"status":"failed","error":{"code":"server_error","message":%q}}`, message)
		ends["a closed item"] = closeOpenPart(sent) + namedEvent("response.failed", failed)
		ends["a cancellation"] = closeOpenPart(sent) + namedEvent("response.completed", `"response":{"status":"cancelled"}`)
	}
	return ends
}

// way is how a request gets from its client to the engines.
type way struct {
	client, engine dialect.Form
	kind           cluster.EngineKind
	engines        int
	stream         bool
	connect        bool
}

func (w way) String() string {
	return fmt.Sprintf("%s to %s of %d %s, stream %t, connect %t", w.client.Route(), w.engine.Route(), w.engines, w.kind, w.stream, w.connect)
}

// routings returns the engines that can serve a route: an Ollama, and a llama-server directly or through a translation.
func routings(route string) []way {
	client, _ := dialect.FormOf(route)
	ways := []way{{client: client, engine: client, kind: cluster.Ollama}}
	for _, engineRoute := range append([]string{route}, dialect.TranslationTargets(route, false)...) {
		if engine, _ := dialect.FormOf(engineRoute); dialect.DialectOf(engineRoute) != dialect.OllamaDialect {
			ways = append(ways, way{client: client, engine: engine, kind: cluster.LlamaServer})
		}
	}
	return ways
}

// allWays returns all ways that can carry a script.
func allWays(s script) (ways []way) {
	for _, route := range generating {
		for _, w := range routings(route) {
			if !s.fits(w.client) || !s.fits(w.engine) {
				continue
			}
			for _, w.engines = range []int{1, 2} {
				for _, w.stream = range []bool{true, false} {
					for _, w.connect = range slices.Compact([]bool{false, w.kind == cluster.Ollama}) {
						ways = append(ways, w)
					}
				}
			}
		}
	}
	return ways
}

// oneEntry is the only entry node of a relay.
type oneEntry struct{ transport }

func (oneEntry) Choose(_ context.Context, tried []cluster.EngineID) (cluster.NodeID, string, error) {
	if len(tried) > 0 {
		return "", "", cluster.ErrNobody
	}
	return "a", "a", nil
}

// result is what a client has received, and how its request is listed.
type result struct {
	way
	*httptest.ResponseRecorder
	listed api.Request
}

// ask sends a request whose first engine writes the given stream, or fails if it is asked for one body.
func (w way) ask(t *testing.T, s script, stream string) result {
	return w.askWith(t, s, func(streams bool) *http.Response {
		if streams {
			return streamOf(w.engine, stream)
		}
		return respond(http.StatusInternalServerError, string(errorBody(w.engine.Route(), http.StatusInternalServerError, runnerDied)))
	})
}

// askWith sends a request whose first engine responds once, and is gone afterwards. The other one follows the script.
func (w way) askWith(t *testing.T, s script, first func(streams bool) *http.Response) (r result) {
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("a", "b")[:w.engines]
		for _, n := range nodes {
			abilitytest.SetKind(n.Engine, w.kind)
			n.Engine.Routes = []string{w.engine.Route()}
		}
		gone := false
		g := newGateway(t, inOrder(nodes), nodes, func(node string, r *http.Request) (*http.Response, error) {
			request, _ := io.ReadAll(r.Body)
			streams := gjson.GetBytes(request, "stream").Bool()
			switch {
			case r.URL.Path == "/api/show":
				return respond(http.StatusOK, `{"model_info":{}}`), nil
			case gjson.GetBytes(request, "_debug_render_only").Bool():
				return respond(http.StatusBadRequest, `{"error":"no"}`), nil
			case node == "b" && streams:
				return streamOf(w.engine, s.after(string(request)).response(t, w.engine, true)), nil
			case node == "b":
				return respond(http.StatusOK, s.response(t, w.engine, false), "Content-Type", jsonType), nil
			case gone:
				return refusedDial(r)
			}
			gone = true
			return first(streams), nil
		})
		r = result{way: w, ResponseRecorder: do(w.handler(t, g), "POST", w.client.Route(), w.request(s))}
		r.listed = g.Requests(true)[0]
	})
	return r
}

func (w way) request(s script) string {
	fields := fmt.Sprintf(`"stream":%t`, w.stream)
	for _, f := range features {
		if f.name == "tools" && s.arguments != nil {
			fields += "," + f.in[w.client.Route()]
		}
	}
	return bodyFor(w.client.Route(), "m", "hi", fields)
}

func (w way) handler(t *testing.T, g *Gateway) http.Handler {
	node := http.NewServeMux()
	g.Register(node)
	if !w.connect {
		return node
	}
	relay, err := NewRelay(t.Context(), slog.New(slog.DiscardHandler), oneEntry{func(r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		return do(node, r.Method, r.URL.Path, string(body), seedHeader, r.Header.Get(seedHeader)).Result(), nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	return relay
}

// isFailed reports whether both the client and the list of requests say that the response has failed.
func (r result) isFailed(t *testing.T) bool {
	if r.listed.State != api.RequestFailed {
		return false
	}
	if r.Code != http.StatusOK {
		return r.Code >= http.StatusInternalServerError
	}
	got := listen(t, r.client.Route(), r.Body.String())
	return r.stream && got.failures == 1 && got.ends == 0
}

// isWhole reports whether the client has all of the script once, in a response that is complete.
func (r result) isWhole(t *testing.T, s script) bool {
	body := r.Body.String()
	if r.Code != http.StatusOK || r.listed.State != api.RequestDone || strings.Contains(body, `"incomplete"`) {
		return false
	}
	text := strings.Join(s.text, "")
	switch {
	case !r.stream && s.arguments != nil:
		return strings.Count(body, "town") == 1 && strings.Count(body, "Oslo") == 1
	case !r.stream:
		return strings.Count(body, `"`+text+`"`) == 1
	}
	got := listen(t, r.client.Route(), body)
	if got.text != text || got.ends != 1 || got.failures != 0 || !isNumberedInOrder(r.client, body) {
		return false
	}
	return s.arguments == nil || strings.Contains(body, "Oslo")
}

// isAsGoodAsPossible reports whether the response is whole if there is a second engine, and failed otherwise.
func (r result) isAsGoodAsPossible(t *testing.T, s script) bool {
	if r.engines == 1 {
		return r.isFailed(t)
	}
	return r.isWhole(t, s)
}

func isNumberedInOrder(form dialect.Form, stream string) bool {
	for i, record := range recordsOf(form, stream) {
		if n := dataOf(record).Get("sequence_number"); n.Exists() && int(n.Int()) != i {
			return false
		}
	}
	return true
}

func (r result) String() string {
	return fmt.Sprintf("%v: status %d, listed as %s:\n%s", r.way, r.Code, r.listed.State, r.Body)
}

// failurePoints returns the beginnings of a stream: up to its first record, and up to each piece of the script.
// Only /v1/responses can still call a tool call incomplete when all its arguments have come.
func (s script) failurePoints(t *testing.T, form dialect.Form) (points [][]string) {
	records := recordsOf(form, s.response(t, form, true))
	tracker := dialect.NewTracker(form, false)
	for i, record := range records {
		e := tracker.Follow([]byte(record))
		if strings.Contains(record, "Oslo") {
			if form == dialect.Responses {
				points = append(points, records[:i+1])
			}
			break
		}
		if i == 0 || len(e.Text)+len(e.Thinking) > 0 || strings.Contains(record, "town") {
			points = append(points, records[:i+1])
		}
	}
	return points
}

func TestAFailedResponseIsResumedOrReportedAsFailed(t *testing.T) {
	testenv.Tier(t, "long")
	for _, s := range scripts {
		for _, w := range allWays(s) {
			t.Run(s.name+" "+w.String(), func(t *testing.T) {
				for _, sent := range s.failurePoints(t, w.engine) {
					for name, end := range failedEnds(w.engine, sent, runnerDied) {
						got := w.ask(t, s, strings.Join(sent, "")+end)
						noReplay := name == "a closed block" && w.kind == cluster.Ollama // regenerated text cannot follow the block's end
						if noReplay && got.isFailed(t) {
							continue
						}
						if !got.isAsGoodAsPossible(t, s) {
							t.Errorf("%s after %d records, %v", name, len(sent), got)
						}
					}
				}
			})
		}
	}
}

func TestAnErrorAfterTheFinishReasonIsNotHidden(t *testing.T) {
	s := scripts[0]
	for _, w := range allWays(s) {
		records := recordsOf(w.engine, s.response(t, w.engine, true))
		got := w.ask(t, s, strings.Join(records[:len(records)-1], "")+errorRecord(w.engine, runnerDied))
		resumed := got.listed.Node == "b" && got.isWhole(t, s)
		if !resumed && !got.isFailed(t) {
			t.Error(got)
		}
	}
}

func TestAFailedResponseInOneBodyIsRetriedOrReportedAsFailed(t *testing.T) {
	s := scripts[0]
	failed := `"status":"failed","error":{"code":"server_error","message":"out of memory"}`
	for _, tc := range []struct {
		form dialect.Form
		body string
	}{
		{dialect.ChatCompletions, `{"choices":[{"message":{"content":"One"},"finish_reason":"abort"}]}`},
		{dialect.Completions, `{"choices":[{"text":"One","finish_reason":"error"}]}`},
		{dialect.Responses, `{"object":"response","output":[],` + failed + `}`},
		{dialect.Responses, `{"object":"response","output":[],"instructions":"` + strings.Repeat("x", maxErrorBody) + `",` + failed + `}`},
		{dialect.Responses, `{"object":"response","output":[],"status":"cancelled","error":null}`},
	} {
		for _, w := range allWays(s) {
			if w.engine != tc.form || w.stream {
				continue
			}
			got := w.askWith(t, s, func(bool) *http.Response { return respond(http.StatusOK, tc.body, "Content-Type", jsonType) })
			if !got.isAsGoodAsPossible(t, s) {
				t.Errorf("%.100s, %.300v", tc.body, got)
			}
		}
	}
}

func TestAModelsFailureReachesTheClientAsTheEngineWroteItAndIsListed(t *testing.T) {
	const repeats = "prediction aborted, token repeat limit reached"
	s := script{text: slices.Repeat([]string{"ha"}, maxRepeats), finish: "stop"}
	for _, w := range allWays(s) {
		if w.kind != cluster.Ollama {
			continue
		}
		points := s.failurePoints(t, w.engine)
		sent := points[len(points)-1]
		for _, message := range []string{repeats, "the model repeats itself"} {
			ends := failedEnds(w.engine, sent, message)
			if dialect.DialectOf(w.engine.Route()) != dialect.OllamaDialect {
				ends["a hidden error"] = ""
			}
			for name, end := range ends {
				stream := strings.Join(sent, "") + end
				got := w.askWith(t, s, func(streams bool) *http.Response {
					if streams {
						return streamOf(w.engine, stream)
					}
					return respond(http.StatusInternalServerError, string(errorBody(w.engine.Route(), http.StatusInternalServerError, repeats)))
				})
				passes := w.stream && strings.Contains(end, repeats)
				if !got.isFailed(t) || passes && got.Body.String() != stream {
					t.Errorf("%s with %q, %.300v", name, message, got)
				}
			}
		}
	}
}

var saysLimit = regexp.MustCompile(`reason":"(length|max_tokens|max_output_tokens)"`)

func TestAResponseThatReachesItsLimitStaysIncomplete(t *testing.T) {
	const body = `{"object":"response","output":[],"status":"incomplete","incomplete_details":{"reason":"max_output_tokens"}}`
	for _, s := range scripts {
		for _, sent := range s.failurePoints(t, dialect.Responses) {
			stream := strings.Join(sent, "") + closeOpenPart(sent) + namedEvent("response.incomplete", `"response":`+body)
			for _, w := range allWays(s) {
				if w.engine != dialect.Responses {
					continue
				}
				got := w.askWith(t, s, func(streams bool) *http.Response {
					if streams {
						return streamOf(w.engine, stream)
					}
					return respond(http.StatusOK, body, "Content-Type", jsonType)
				})
				if got.listed.State != api.RequestDone || got.listed.Node != "a" || !saysLimit.Match(got.Body.Bytes()) {
					t.Errorf("after %d records, %v", len(sent), got)
				}
				if w.stream && w.client == dialect.Responses && got.Body.String() != stream {
					t.Errorf("the engine's bytes have changed, %v", got)
				}
			}
		}
	}
}

func TestAResumedResponseThatReachesItsLimitIsIncomplete(t *testing.T) {
	s := script{text: twoWords, finish: "length"}
	for _, w := range allWays(s) {
		if w.engines == 1 || !w.stream {
			continue
		}
		points := s.failurePoints(t, w.engine)
		got := w.ask(t, s, strings.Join(points[len(points)-2], "")+errorRecord(w.engine, runnerDied))
		if !saysLimit.Match(got.Body.Bytes()) {
			t.Error(got)
		}
	}
}

func TestTheLastEventOfAResponseMayLackItsBlankLine(t *testing.T) {
	s := scripts[0]
	w := way{client: dialect.Responses, engine: dialect.Responses, kind: cluster.Ollama, stream: true, engines: 1}
	if got := w.ask(t, s, strings.TrimSpace(s.response(t, w.engine, true))); !got.isWhole(t, s) {
		t.Error(got)
	}
}
