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

const (
	// questionWait is how long a job is held for a question that gets no response.
	questionWait = 5 * time.Second
	// pauseTries is how often a job runs until it must have been paused. A node rightly forgoes a pause if Ollama takes two seconds to
	// render the prompt, which can happen on a busy machine.
	pauseTries = 3
)

// jobsPlayed and jobsPaused count the background jobs of all days.
var jobsPlayed, jobsPaused atomic.Int32

// backgroundJob is a request with low priority. In the middle of its response, somebody asks the same model a question.
type backgroundJob struct {
	job, asker     *client
	number, tokens int
	style          style
}

func (b backgroundJob) String() string {
	return fmt.Sprintf("%s with %d tokens of %s meets %s", b.job, b.tokens, b.style.name, b.asker)
}

func (b backgroundJob) play(d *day) {
	for try := range pauseTries {
		gaveWay := b.playOnce(d, fmt.Sprintf("job-%d-%d", b.number, try))
		if gaveWay || d.findings != nil {
			return
		}
		d.t.Logf("the question has waited: %s", b)
	}
	d.broke(notPaused, "in %d tries", pauseTries)
}

// playOnce checks all rules. It reports whether the job was paused for the question, or has left it a second slot.
func (b backgroundJob) playOnce(d *day, id string) (gaveWay bool) {
	p := &pen{step: b.number}
	job := requestOf(b.job, "COUNT "+p.text(b.style, b.tokens))
	question := requestOf(b.asker, p.text(prose, 1))

	var alone, ours, responseAlone, reply outcome
	alone.response = job.sendTo(d.alone.url)
	responseAlone.response = question.sendTo(d.alone.url)
	ours.response, reply.response, gaveWay = d.interrupt(id, job, question)
	if d.isSpoiled() {
		d.t.SkipNow()
	}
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
	d.checkStatus(alone, ours)
	d.checkStatus(responseAlone, reply)
	if d.findings != nil || alone.status != http.StatusOK {
		return false
	}
	d.checkResponse(responseAlone, reply, true)
	d.checkResponse(alone, ours, true)
	d.checkContinuation(lastOfJob(alone), lastOfJob(ours))
	d.checkAfter(job, alone, ours)

	hasOneSlot := d.settings.get("OLLAMA_NUM_PARALLEL") == ""
	return gaveWay && (ours.wasPaused || !hasOneSlot)
}

func requestOf(c *client, text string) request {
	return request{method: http.MethodPost, route: c.route, model: c.model, body: c.body([]message{{role: user, text: text}})}
}

func (r request) sendTo(url string, header ...string) response {
	return call(r.method, url+r.route, r.body, header...)
}

// interrupt has the runner hold a job in the middle of its text, and asks the question. inTime says that its response came meanwhile.
func (d *day) interrupt(id string, job, question request) (result, reply response, inTime bool) {
	results, responses := make(chan response, 1), make(chan response, 1)
	writeFile(d.t, d.behind.holdFile(), "")
	go func() { results <- job.sendTo(d.entry.url, "X-Priority", "low", "X-Request-Id", id) }()
	isHeld := func() bool { return d.listed(id).Get("pieces").Int() >= piecesBeforeHold(job) }
	if !within(time.Minute, func() bool { return len(results) > 0 || isHeld() }) {
		d.t.Fatalf("the job does not reach the middle of its text: %s", d.listed(id))
	}

	go func() { responses <- question.sendTo(d.entry.url) }()
	inTime = within(questionWait, func() bool { return len(responses) > 0 })
	if err := os.Remove(d.behind.holdFile()); err != nil {
		d.t.Fatal(err)
	}
	return <-results, <-responses, inTime
}

func piecesBeforeHold(job request) int64 {
	const ofText, ofThinking = 3, 3
	if job.model == qwen && job.route != completionsRoute { // that route leaves the thinking out
		return ofThinking + ofText
	}
	return ofText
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
func (d *day) checkContinuation(alone, ours record) {
	if !strings.HasPrefix(ours.Text, alone.Text) {
		d.broke(otherPrompt, "%s", contrast(alone.Text, ours.Text))
		return
	}
	// A continuation has only the rest of the limit. It is a raw prompt, so no parser needs special tokens.
	for _, sampling := range []object{alone.Sampling, ours.Sampling} {
		maps.DeleteFunc(sampling, func(name string, value any) bool {
			return value == nil || name == "n_predict" || name == "preserved_tokens"
		})
	}
	d.checkSampling(alone, ours)
}
