package parity

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tidwall/gjson"
)

// questionWait is how long a job is held for a question that gets no response.
const questionWait = 5 * time.Second

// More ways to break rule 7.
const (
	startedOver    = "7 (the job starts over)"
	otherDurations = "7 (durations)"
)

// jobsPlayed and jobsPaused count the background jobs of all days.
var jobsPlayed, jobsPaused atomic.Int32

// backgroundJob is a request with low priority. In the middle of its response, somebody asks the same model a question.
type backgroundJob struct {
	job, asker     *client
	number, tokens int
	style          style

	inThinking bool // the question comes while the model thinks
	hasPicture bool
	hasContext bool
}

// backgroundJob draws a job like those of Karakeep, Home Assistant, paperless-ngx and Frigate. It has no tools, which would rule out a pause.
func (w writer) backgroundJob(number int) backgroundJob {
	ollamaRoutes := []string{chatRoute, generateRoute}
	routes := slices.Concat(chatRoutes, ollamaRoutes, []string{generateRoute, completionsRoute})
	job := &client{
		name: "a background job", route: oneOf(w.dice, routes...), model: oneOf(w.dice, w.models[:2]...),
		system: w.chance(0.6), stream: w.chance(0.6),
		limit: w.maybe(0.4, 4096), limitsCompletion: w.chance(0.5),
		temperature: w.maybe(0.3, 0, 0.3), seed: w.maybe(0.2, 7), stop: w.maybe(0.2, []string{"END"}),
	}
	if job.route == messagesRoute || job.route == responsesRoute { // on these routes, only a stream is paused
		job.stream = true
	}
	asker := &client{name: "a question", route: oneOf(w.dice, routes...), model: job.model, stream: w.chance(0.5)}
	b := backgroundJob{job: job, asker: asker, number: number, style: oneOf(w.dice, styles...), tokens: oneOf(w.dice, 10, 200, 1000)}

	if slices.Contains(ollamaRoutes, job.route) {
		job.format = w.maybe(0.5, schema, schema, "json")
		job.numCtx = w.maybe(0.3, 2048, 8192)
	}
	if job.numCtx != nil { // another window would reload the model
		asker.route = oneOf(w.dice, ollamaRoutes...)
		asker.numCtx = job.numCtx
	}

	// The prompt that a Jinja template renders for a chat does not show where its pictures are, so nobody can continue it.
	showsPictures := job.route == generateRoute || (job.route != completionsRoute && job.model != jinja)
	b.hasPicture = w.chance(0.4) && sees(job.model) && showsPictures
	b.inThinking = w.chance(0.6) && b.thinks()
	b.hasContext = w.chance(0.4) && job.route == generateRoute
	return b
}

// thinks reports whether the job's client gets thinking. The route for completions leaves it out.
func (b backgroundJob) thinks() bool {
	return (b.job.model == qwen || b.job.model == gemma) && b.job.route != completionsRoute
}

func (b backgroundJob) String() string {
	traits := given(object{
		"format": when(b.job.format != nil, true), "picture": when(b.hasPicture, true), "context": when(b.hasContext, true),
		"held in its thinking": when(b.inThinking, true),
	})
	return fmt.Sprintf("%s %s with %d tokens of %s meets %s", b.job, encode(traits), b.tokens, b.style.name, b.asker)
}

// request returns the job's request. Its first words tell the scripted runner what to generate, and where to hold the response.
func (b backgroundJob) request(p *pen) request {
	asked := message{role: user, text: "COUNT " + p.text(b.style, b.tokens)}
	if b.inThinking {
		asked.text = "PONDER " + asked.text
	}
	if b.hasPicture {
		asked.images = []string{picture(100)}
	}
	r := b.job.request(asked)

	if b.job.route == generateRoute {
		more := given(object{"think": b.thinks(), "images": when(b.hasPicture, asked.images), "context": when(b.hasContext, []int{1, 2, 3})})
		r.body = strings.TrimSuffix(r.body, "}") + "," + strings.TrimPrefix(encode(more), "{")
		r.imageRoom = imageRoom([]message{asked})
	}
	return r
}

// piecesBeforeHold returns how many records of the job the node has when the runner holds it.
func (b backgroundJob) piecesBeforeHold() int64 {
	const beforeHeldWord, ofThinking, ofOpeningJSON = 3, 5, 6
	pieces := int64(beforeHeldWord)
	if b.inThinking {
		return pieces
	}
	if b.thinks() {
		pieces += ofThinking
	}
	if b.job.format != nil {
		pieces += ofOpeningJSON
	}
	return pieces
}

func (b backgroundJob) play(d *day) {
	gaveWay := b.playAndCheck(d, fmt.Sprint("job-", b.number))
	if gaveWay || d.findings != nil {
		return
	}

	explained := d.entry.callAsAdmin(http.MethodPost, "/api/v1/schedule/explain", encode(object{"model": b.job.model}))
	d.broke(notPaused, "the node explains %s", explained.text)
}

// playAndCheck checks all rules. It reports whether the job was paused for the question, or has left it a second slot.
func (b backgroundJob) playAndCheck(d *day, id string) (gaveWay bool) {
	p := &pen{step: b.number}
	job := b.request(p)
	question := b.asker.request(message{role: user, text: p.text(prose, 1)})

	var alone, ours, responseAlone, reply outcome
	alone.response = job.sendTo(d.alone.url)
	responseAlone.response = question.sendTo(d.alone.url)
	var heldFor time.Duration
	ours.response, reply.response, heldFor = d.interrupt(id, job, question, b.piecesBeforeHold())
	gaveWay = heldFor < questionWait
	d.skipIfSpoiled()
	d.skew = max(d.skew, ours.ended.Sub(alone.ended))
	alone.add(d.alone.newRecords())
	ours.add(d.behind.newRecords())

	ours.wasPaused = d.listed(id).Get("pauses").Int() > 0
	jobsPlayed.Add(1)
	if ours.wasPaused {
		jobsPaused.Add(1)
	}
	if *verbose {
		d.t.Logf("alone: %s\nnode:  %s, paused: %t", &alone, &ours, ours.wasPaused)
	}
	d.checkStatus(job, alone, ours)
	d.checkStatus(question, responseAlone, reply)
	if d.findings != nil || alone.status != http.StatusOK {
		return false
	}
	d.checkResponse(responseAlone, reply, true)
	d.checkResponse(alone, ours, true)
	d.checkContinuation(job.route, lastOfJob(alone), lastOfJob(ours))
	hasStartedOver := lastOfJob(ours).Text == lastOfJob(alone).Text
	switch {
	case !ours.wasPaused:
	case !hasStartedOver:
		d.checkDurations(ours, heldFor)
	case !d.excused(thinkingStartsOver, b.inThinking && b.job.model == gemma):
		d.broke(startedOver, "the model has finished the job from its first prompt")
	}
	d.checkAfter(job, alone, ours)

	hasOneSlot := d.settings.get("OLLAMA_NUM_PARALLEL") == "" && d.setup.vram == 0
	return gaveWay && (ours.wasPaused || !hasOneSlot)
}

func (r request) sendTo(url string, header ...string) response {
	return call(r.method, url+r.route, r.body, header...)
}

// interrupt has the runner hold a job after so many records, and asks the question. The job is held until the question has its response,
// but at most for questionWait.
func (d *day) interrupt(id string, job, question request, pieces int64) (result, reply response, heldFor time.Duration) {
	results, responses := make(chan response, 1), make(chan response, 1)
	writeFile(d.t, d.behind.holdFile(), "")
	go func() {
		results <- job.sendTo(d.entry.url, "X-Priority", "low", "X-Request-Id", id, "User-Agent", "ollama-js/0.6.0")
	}()
	isHeld := func() bool { return d.listed(id).Get("pieces").Int() >= pieces }
	if !within(time.Minute, func() bool { return len(results) > 0 || isHeld() }) {
		d.t.Fatalf("the job does not reach the middle of its response: %s", d.listed(id))
	}

	asked := time.Now()
	go func() { responses <- question.sendTo(d.entry.url) }()
	within(questionWait, func() bool { return len(responses) > 0 })
	heldFor = time.Since(asked)
	if err := os.Remove(d.behind.holdFile()); err != nil {
		d.t.Fatal(err)
	}
	return <-results, <-responses, heldFor
}

// listed returns what the entry node says about a running or finished request.
func (d *day) listed(id string) gjson.Result {
	list := d.entry.callAsAdmin(http.MethodGet, "/api/v1/requests?recent=true", "")
	return gjson.Get(list.text, fmt.Sprintf("requests.#(id==%q)", id))
}

// lastOfJob returns the prompt from which the model has finished the job.
func lastOfJob(o outcome) record {
	for _, prompt := range slices.Backward(o.prompts) {
		if strings.Contains(prompt.Text, "COUNT") {
			return prompt
		}
	}
	return record{}
}

// checkContinuation checks that the model has finished the job with the same prompt and the same sampling.
func (d *day) checkContinuation(route string, alone, ours record) {
	if !strings.HasPrefix(ours.Text, alone.Text) {
		d.broke(otherPrompt, "%s", contrast(alone.Text, ours.Text))
		return
	}

	for _, sampling := range []object{alone.Sampling, ours.Sampling} {
		maps.DeleteFunc(sampling, func(_ string, value any) bool { return value == nil })
	}
	isInDocument := strings.Contains(ours.Text[len(alone.Text):], "{")
	d.excuseSampling(continuationSampling, true, alone, ours, "n_predict", "preserved_tokens")
	d.excuseSampling(continuationWithoutGrammar, isInDocument, alone, ours, "grammar", "json_schema", "response_format")
	d.excuseSampling(oldOllamasSampling, d.isOldOllama && strings.HasPrefix(route, "/v1/"), alone, ours, "temperature", "top_p")
	d.checkSampling(alone, ours)
}

// checkDurations checks that the durations of a continued job cover all of its parts.
func (d *day) checkDurations(ours outcome, heldFor time.Duration) {
	lines := strings.Split(strings.TrimSpace(ours.text), "\n")
	last := gjson.Parse(lines[len(lines)-1])
	if !last.Get("total_duration").Exists() { // the routes below /v1 have no durations
		return
	}
	if total := time.Duration(last.Get("total_duration").Int()); total < heldFor {
		d.broke(otherDurations, "total_duration is %v, want at least the %v for which the job was held", total, heldFor)
	}
	const ofEachPart = time.Millisecond // as the scripted runner reports it
	if generating := time.Duration(last.Get("eval_duration").Int()); generating <= ofEachPart {
		d.broke(otherDurations, "eval_duration is %v, want more than the %v of the last part", generating, ofEachPart)
	}
}
