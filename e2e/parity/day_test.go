package parity

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// day is the two machines, and what the rules must remember of earlier steps.
type day struct {
	t        *testing.T
	setup    setup
	settings settings
	findings []finding
	excuses

	isRepeatable bool // it is played again if it is spoiled, which an example is not
	isOldOllama  bool // it is of release 0.40

	alone, behind *ollama // behind is the node's
	node, entry   *node   // they may be the same

	histories map[*client][]message
	weights   map[string]string // the model of the library that has a digest's weights
	base      string            // from which the derived model was created last

	loaded, loadedAlone map[string]runner // after the last step, by their weights
	skew                time.Duration     // the most by which one machine has responded later than the other
}

// finding is a broken rule.
type finding struct{ rule, detail string }

func (d *day) broke(rule, format string, args ...any) {
	d.findings = append(d.findings, finding{rule, fmt.Sprintf(format, args...)})
}

func beginDay(t *testing.T, s setup) *day {
	d := &day{
		t: t, setup: s, settings: s.settings, alone: newOllamaOf(t, s), behind: newOllamaOf(t, s),
		histories: map[*client][]message{}, weights: map[string]string{},
	}
	d.alone.serve(s.settings)
	d.behind.serve(s.settings)
	d.isOldOllama = strings.Contains(call(http.MethodGet, d.alone.url+"/api/version", "").text, `"0.40.`)
	d.node = newNode(t, s, d.behind)
	d.node.serve()
	d.entry = d.node
	if s.entryApart {
		d.entry = newNode(t, s, nil)
		d.entry.serve("--join", d.node.joinToken())
	}
	for _, m := range d.alone.list("/api/tags") {
		d.weights[m.Get("digest").Str] = m.Get("name").Str
	}
	d.checkModelList()
	return d
}

// skipIfSpoiled ends a day on which a runner's port was taken, unless a rule is already broken. Ollama chooses the port before it
// starts the runner, so two Ollamas on one machine can choose the same.
func (d *day) skipIfSpoiled() {
	if d.findings == nil && strings.Contains(d.alone.log()+d.behind.log(), "address already in use") {
		d.t.Skip("a runner's port was taken")
	}
}

// weightsOf returns the model of the library whose runner serves a name.
func (d *day) weightsOf(model string) string {
	if model == derived {
		return d.base
	}
	return model
}

func (d *day) digestOf(model string) string {
	for _, m := range d.alone.list("/api/tags") {
		if m.Get("name").Str == model {
			return m.Get("digest").Str
		}
	}
	return ""
}

// outcome is what a request has done on one of the machines.
type outcome struct {
	response
	loads   []record
	prompts []record
	counted int    // the longest text that Ollama had tokenized
	last    record // the runner's last record, which has its window

	wasPaused     bool
	metOtherModel bool // it has overlapped with a request for one
}

func (o *outcome) add(records []record) {
	for _, r := range records {
		switch r.Event {
		case "load":
			o.loads = append(o.loads, r)
		case "ready":
			if len(o.loads) > 0 {
				o.loads[len(o.loads)-1].Window = r.Window
			}
		case "prompt":
			o.prompts = append(o.prompts, r)
		}
		o.counted = max(o.counted, r.Tokens)
		o.last = r
	}
}

// saysTooLong reports whether Ollama has refused a prompt for its length, or has dropped the question that a template needs.
func (o *outcome) saysTooLong() bool {
	return o.status != http.StatusOK && tooLong.MatchString(o.text)
}

var tooLong = regexp.MustCompile(`context|prompt is too long|no user query`)

// read returns the prompt to which the model has responded.
func (o *outcome) read() record {
	if len(o.prompts) == 0 {
		return record{}
	}
	return o.prompts[len(o.prompts)-1]
}

// request goes to both machines.
type request struct {
	method, route, body string
	model               string
	directly            bool // past the node
	toOwnNode           bool // past a separate entry node
	imageRoom           int  // see imageRoom
	numCtx, keepAlive   any  // as in the body
}

// isReadWhole reports whether the model has surely read all of the request. A template may also lose the model's own messages, which
// have no markers.
func (r request) isReadWhole(o outcome) bool {
	return o.status == http.StatusOK && r.hasAllMarkers(o) && o.counted+r.imageRoom < o.last.Window
}

func (r request) hasAllMarkers(o outcome) bool {
	return len(without(markers.FindAllString(r.body, -1), markers.FindAllString(o.read().Text, -1))) == 0
}

// mayBeRescued reports whether a prompt is too long for the window of Ollama alone, and nobody has asked for that window.
func (r request) mayBeRescued(alone outcome) bool {
	isTooLong := alone.saysTooLong() || len(alone.prompts) > 0 && !r.isReadWhole(alone)
	return isTooLong && alone.last.IsFitted && r.numCtx == nil && !r.directly && r.model != embedder
}

// send sends a request to both machines at once.
func (d *day) send(r request) (alone, ours outcome) {
	url := d.entry.url
	switch {
	case r.directly:
		url = d.behind.url
	case r.toOwnNode:
		url = d.node.url
	}
	hangs := time.AfterFunc(web.Timeout-10*time.Second, func() { _ = d.node.running.Process.Signal(syscall.SIGQUIT) }) // it logs where
	defer hangs.Stop()
	var both sync.WaitGroup
	both.Go(func() { alone.response = call(r.method, d.alone.url+r.route, r.body) })
	both.Go(func() { ours.response = call(r.method, url+r.route, r.body) })
	both.Wait()
	if alone.status != http.StatusOK {
		d.skipIfSpoiled()
	}
	d.skew = max(d.skew, alone.ended.Sub(ours.ended).Abs())
	if alone.status == 0 || alone.status >= http.StatusInternalServerError && !alone.saysTooLong() {
		d.t.Fatalf("Ollama alone fails, so nothing can be compared: %d %s", alone.status, alone.text)
	}
	if ours.status == 0 {
		d.node.stop(syscall.SIGQUIT)
		d.t.Fatalf("no response: %s\n%s", ours.text, d.node.log())
	}
	alone.add(d.alone.newRecords())
	ours.add(d.behind.newRecords())
	if *verbose {
		d.t.Logf("alone: %s\nnode:  %s", &alone, &ours)
	}
	return alone, ours
}

func (o *outcome) String() string {
	return fmt.Sprintf("status %d, %d tokens read in a window of %d, loads %v", o.status, o.read().Tokens, o.last.Window, windowsOf(o.loads))
}

func windowsOf(loads []record) (windows []int) {
	for _, l := range loads {
		windows = append(windows, l.Window)
	}
	return windows
}

// change sends a request that changes the model list, and compares the status.
func (d *day) change(r request) {
	alone, ours := d.send(r)
	d.checkStatus(r, alone, ours)
}

// converse sends a client's conversation, and checks all rules.
func (d *day) converse(c *client) {
	r := c.request(d.histories[c]...)
	alone, ours := d.send(r)
	d.checkStatus(r, alone, ours)
	d.checkWindow(r, alone, ours)
	if ours.status == http.StatusOK {
		d.checkReading(c, r, alone, ours)
	}
	d.checkAfter(r, alone, ours)
}

// ask sends a request without a conversation, and checks all rules.
func (d *day) ask(r request) {
	if r.directly {
		d.awaitLoaded()
	}
	alone, ours := d.send(r)
	d.checkStatus(r, alone, ours)
	if alone.status == http.StatusOK && ours.status == http.StatusOK {
		d.checkResponse(alone, ours, true)
		if len(ours.prompts) > len(alone.prompts) {
			d.broke(moreWork, "%d prompts alone, and %d through the node", len(alone.prompts), len(ours.prompts))
		}
	}
	d.checkAfter(r, alone, ours)
}
