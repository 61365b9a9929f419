package parity

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
)

// The ways to break a rule, with its number from the package's comment.
const (
	otherStatus              = "1 (status)"
	otherResponse            = "1 (response)"
	otherSampling            = "1 (sampling)"
	otherPrompt              = "1 (prompt)"
	readsLess                = "2 (reads less)"
	truncatedSilently        = "3 (truncated silently)"
	truncatedFalsely         = "3 (false header)"
	truncatedThoughForbidden = "3 (truncated against the client's wish)"
	otherWindow              = "4 (window)"
	otherLoaded              = "5 (loaded models)"
	otherList                = "5 (model list)"
	moreLoads                = "6 (loads)"
	moreWork                 = "6 (prompts)"
	notPaused                = "7 (the question waits)"
	neverEnds                = "8 (a request hangs)"
	waitsNewly               = "9 (somebody new waits)"
	leavesTrace              = "10 (keep-alive or options)"
	idlesBesideWaiter        = "11 (the GPU idles)"
	leaks                    = "12 (leak)"
)

const truncationHeader = "X-Ollamamax-Cut"

// checkStatus compares the status, and the body of an error. A rescue may serve a prompt that Ollama alone refuses.
func (d *day) checkStatus(r request, alone, ours outcome) {
	isSame := alone.status == ours.status && (alone.status == http.StatusOK || comparison{}.describe(alone) == comparison{}.describe(ours))
	hasMoreRoom := r.mayBeRescued(alone) && ours.last.Window > alone.last.Window
	if isSame || hasMoreRoom && (ours.status == http.StatusOK || alone.saysTooLong() && ours.saysTooLong()) {
		return
	}
	if d.isRepeatable && max(alone.status, ours.status) >= http.StatusInternalServerError {
		d.skipIfSpoiled()
	}
	d.broke(otherStatus, "alone %d %.300s; through the node %d %.300s", alone.status, alone.text, ours.status, ours.text)
}

// checkWindow checks rule 4 for a request that overlaps with no other.
func (d *day) checkWindow(r request, alone, ours outcome) {
	window, windowAlone := ours.last.Window, alone.last.Window
	if window == windowAlone || min(window, windowAlone) == 0 { // a request that is invalid reaches no runner
		return
	}

	// A window that was shared stays for the requests without num_ctx that it suits.
	mayShare := r.numCtx != nil && r.isReadWhole(alone) || r.numCtx == nil && d.sharesWindow(d.weightsOf(r.model))
	isExcused := window > windowAlone &&
		(d.excused(windowShared, mayShare && len(ours.loads) == 0) || d.excused(promptRescued, r.mayBeRescued(alone)))
	if !isExcused {
		d.broke(otherWindow, "alone: %s. Through the node: %s", &alone, &ours)
	}
}

// checkReading checks rules 1 to 3 for a conversation that the node has responded to.
func (d *day) checkReading(c *client, r request, alone, ours outcome) {
	read, readAlone := ours.read(), alone.read()
	mustBeSame := r.isReadWhole(alone) || r.numCtx != nil || read.Window == readAlone.Window
	if mustBeSame && r.imageRoom > 0 && len(read.Text) > len(readAlone.Text) {
		mustBeSame = !d.excused(imagesOverestimated, !r.isReadWhole(alone) && r.hasAllMarkers(ours))
	}

	if alone.status == http.StatusOK {
		d.checkSampling(readAlone, read)
	}
	if alone.status == http.StatusOK && decidesResponse(readAlone.Text) == decidesResponse(read.Text) {
		d.checkResponse(alone, ours, mustBeSame)
	}
	if mustBeSame && readAlone.Text != read.Text {
		d.broke(otherPrompt, "%s", contrast(readAlone.Text, read.Text))
	}
	if lost := without(markers.FindAllString(readAlone.Text, -1), markers.FindAllString(read.Text, -1)); len(lost) > 0 {
		d.broke(readsLess, "it lacks %d markers. Alone: %s. Through the node: %s", len(lost), &alone, &ours)
	}
	if len(ours.prompts) > 1 {
		d.broke(moreWork, "the model has read %d prompts; the first had %d tokens in a window of %d: %.200q. Then %s",
			len(ours.prompts), ours.prompts[0].Tokens, ours.prompts[0].Window, ours.prompts[0].Text, &ours)
	}

	saysTruncated := ours.header.Get(truncationHeader) != ""
	length := max(alone.counted, ours.counted) + r.imageRoom
	switch whole := r.hasAllMarkers(ours); {
	case whole && saysTruncated && length < read.Window:
		d.broke(truncatedFalsely, "%s", &ours)
	case whole:
	case c.truncate == false:
		d.broke(truncatedThoughForbidden, "%s", &ours)
	case !saysTruncated && !d.excused(truncationUnchecked, !d.canCheck(r, ours)):
		d.broke(truncatedSilently, "of %d tokens: %s", length, &ours)
	}
}

// canCheck reports whether Ollama can tell the node that a prompt is too long, without another load.
func (d *day) canCheck(r request, ours outcome) bool {
	keepsModel := r.keepAlive != 0 && (r.keepAlive != nil || d.settings.get("OLLAMA_KEEP_ALIVE") != "0")
	canCount := r.route != completionsRoute && r.imageRoom == 0 && !ours.metOtherModel && !d.isOldOllama
	return keepsModel && (strings.HasPrefix(r.route, "/api/") || canCount)
}

// decidesResponse returns the words of a prompt on which the scripted response depends.
func decidesResponse(prompt string) string {
	return regexp.MustCompile(`CALL[A-Z]+`).FindString(prompt[max(len(prompt)-200, 0):])
}

// imageRoom returns the most that the pictures of a conversation take. Ollama counts 768 tokens for each, and a photo has more.
func imageRoom(history []message) (tokens int) {
	for _, m := range history {
		for _, image := range m.images {
			tokens += 768
			if len(image) > 1000 {
				tokens += 4225
			}
		}
	}
	return tokens
}

// without returns the elements of all that some lacks.
func without(all, some []string) []string {
	some = slices.Sorted(slices.Values(some))
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool {
		_, found := slices.BinarySearch(some, s)
		return found
	})
}

func (d *day) checkSampling(alone, ours record) {
	d.excuseSampling(drawnSeed, alone.Sampling["seed"] == -1.0, alone, ours, "seed")
	limit, _ := alone.Sampling["n_predict"].(float64)
	isOllamasLimit := int(limit) >= alone.Window-alone.Tokens
	d.excuseSampling(limitGrowsWithWindow, isOllamasLimit && ours.Window != alone.Window, alone, ours, "n_predict")
	if diff := cmp.Diff(alone.Sampling, ours.Sampling); diff != "" {
		d.broke(otherSampling, "(-alone +node)\n%s", diff)
	}
}

// excuseSampling removes some sampling parameters from both records if they differ and the exemption's condition holds.
func (d *day) excuseSampling(e *exemption.Exemption, condition bool, alone, ours record, names ...string) {
	differs := func(name string) bool { return !cmp.Equal(alone.Sampling[name], ours.Sampling[name]) }
	if slices.ContainsFunc(names, differs) && d.excused(e, condition) {
		for _, name := range names {
			delete(alone.Sampling, name)
			delete(ours.Sampling, name)
		}
	}
}

var (
	varying = regexp.MustCompile(`^((.*_)?id|created|.*_at|.*_duration|.*_ms|.*_per_second)$`)
	// withoutKeepAlives removes the keep-alives that the node sends before a slow response.
	withoutKeepAlives = strings.NewReplacer(": keep-alive\n", "", "event: ping\ndata: {\"type\":\"ping\"}\n\n", "")
	counts            = regexp.MustCompile(`^((prompt|input|total)_tokens|prompt_eval_count|prompt_n|context)$`)
	// lostByPause are the fields that a paused response may lack.
	lostByPause  = []string{"timings", "prompt_eval_cached_count", "prompt_tokens_details", "cache_read_input_tokens"}
	outputCounts = regexp.MustCompile(`^((completion|output|total)_tokens|eval_count)$`)
)

// checkResponse compares all fields but ids and times. If the models have read different prompts, their counts may differ too.
func (d *day) checkResponse(alone, ours outcome, samePrompt bool) {
	recounted := ours.wasPaused && regexp.MustCompile(`</think>|<\|channel>`).MatchString(lastOfJob(ours).Text)
	// Ollama drops Gemma's thinking on /v1/completions, and on /api/generate without "think". So no node can know that of a paused attempt.
	isPlain := strings.Contains(alone.text, `"text_completion"`) || strings.Contains(alone.text, `"context":[`)
	hasThought := strings.Contains(lastOfJob(alone).Text, "<|think|>")
	thoughtUnseen := ours.wasPaused && isPlain && hasThought && !strings.Contains(alone.text, `"thinking"`)
	c := comparison{samePrompt: samePrompt, granted: map[*exemption.Exemption]bool{
		keepAliveLines: true, fieldsLostByPause: ours.wasPaused, thinkingRecounted: recounted, thinkingUnseen: thoughtUnseen,
	}}
	if want, got := c.describe(alone), c.describe(ours); want != got {
		d.broke(otherResponse, "%s", contrast(want, got))
		return
	}

	// An exemption has applied if the responses differ without it.
	for _, e := range []*exemption.Exemption{keepAliveLines, fieldsLostByPause, thinkingUnseen, thinkingRecounted} {
		if c.granted[e] {
			c.granted[e] = false
			c.granted[e] = d.excused(e, c.describe(alone) != c.describe(ours))
		}
	}
}

// comparison says which parts of two responses may differ.
type comparison struct {
	samePrompt bool
	granted    map[*exemption.Exemption]bool
}

func (c comparison) masks(key string) bool {
	if key == "context" && c.granted[thinkingUnseen] {
		return true
	}
	recounted := c.granted[thinkingRecounted] || c.granted[thinkingUnseen]
	return varying.MatchString(key) || (!c.samePrompt && counts.MatchString(key)) || (recounted && outputCounts.MatchString(key))
}

// describe returns the parts of a response that must be equal.
func (c comparison) describe(o outcome) string {
	var ignored []string
	if c.granted[fieldsLostByPause] {
		ignored = lostByPause
	}
	if c.granted[keepAliveLines] {
		o.text = withoutKeepAlives.Replace(o.text)
	}

	lines := []string{o.header.Get("Content-Type")}
	for line := range strings.Lines(o.text) {
		var value any
		if json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &value) == nil {
			line = encode(mask(value, ignored, c.masks))
		}
		if line = strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "\n")
}

func mask(value any, ignored []string, masked func(key string) bool) any {
	switch value := value.(type) {
	case object:
		for key, field := range value {
			switch {
			case slices.Contains(ignored, key):
				delete(value, key)
			case masked(key):
				value[key] = "*"
			default:
				mask(field, ignored, masked)
			}
		}
	case []any:
		for _, element := range value {
			mask(element, ignored, masked)
		}
	}
	return value
}

// contrast shows where two texts begin to differ.
func contrast(alone, ours string) string {
	same := 0
	for same < min(len(alone), len(ours)) && alone[same] == ours[same] {
		same++
	}
	from := max(same-60, 0)
	return fmt.Sprintf("alone %.160q; through the node %.160q", alone[from:], ours[from:])
}
