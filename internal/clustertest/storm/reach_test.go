package storm_test

import (
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest/seeds"
)

// mechanisms must be reached by any run of 500 seeds together.
var mechanisms = []string{
	"response: complete", "response: honest error", "response: the client hung up",
	"attempts: failed", "request: hedged before its first token", "request: translated", "request: fell back", "request: paused",
	"resumed after: reset", "resumed after: error", "resumed after: truncated", "resumed after: frozen", "resumed after: drained",
	"resumed by: raw", "resumed by: probe", "resumed by: prefill", "resumed by: replay",
	"stream: broke between two tool calls", "stream: whole after a break between two tool calls",
	"batch: split over engines", "batch: repeated a text",
	"response: to a whole long prompt", "response: to a truncated prompt", "response: refused as too long", "request: KV cache restored",
	"long stream: had to survive", "long stream: changed its engine",
	"window: rescued", "request: moved after a refusal", "memory: load", "memory: unload", "memory: VRAM changed",
}

func (s *storm) count(what string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reached[what]++
}

var (
	resumesMetric  = regexp.MustCompile(`ollamamax_resumes_total\{broke="(\w+)",method="(\w+)"\} (\d+)\n`)
	attemptsMetric = regexp.MustCompile(`ollamamax_attempts_total\{result="(\w+)"\} (\d+)\n`)
)

// collectMetrics counts a node's retries and resumes. Call it once, at the end of the node's life.
func (s *storm) collectMetrics(m *member) {
	var text strings.Builder
	err := m.API().Exact().Stream(s.t.Context(), http.MethodGet, "/metrics", nil, func(line []byte) error {
		_, err := io.WriteString(&text, string(line)+"\n")
		return err
	})
	if err != nil {
		s.t.Errorf("get the metrics of %s: %v", m.name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, match := range resumesMetric.FindAllStringSubmatch(text.String(), -1) {
		n, _ := strconv.Atoi(match[3])
		s.reached.Add(seeds.Reach{"resumed after: " + match[1]: n, "resumed by: " + match[2]: n, "resumed": n})
	}
	for _, match := range attemptsMetric.FindAllStringSubmatch(text.String(), -1) {
		n, _ := strconv.Atoi(match[2])
		s.reached["attempts: "+match[1]] += n
	}
}

// countMechanisms counts what the engines have seen of a request, and no metric tells.
func (s *storm) countMechanisms(x *exchange) {
	happened := map[string]bool{"request: had to succeed during a fault": s.mustSucceed(x) && s.disturbed(x)}
	happened["request: paused"] = !s.disturbed(x) && s.wasPaused(x)
	if x.stream && x.turns > 3 && s.disturbed(x) {
		happened["long stream: met a fault"] = true
		happened["long stream: had to survive"] = s.mustSucceed(x)
		happened["long stream: changed its engine"] = x.changedEngine()
	}
	if x.brokeBetweenCalls() {
		got, _ := x.read(x.request) // checkResponses reports the error
		happened["stream: broke between two tool calls"] = true
		happened["stream: whole after a break between two tool calls"] = got.succeeded()
	}
	embedded := map[string]bool{}
	for _, v := range x.visits {
		first := x.visits[0]
		if v.engine == providerIndex {
			happened["request: fell back"] = true
		}
		if first.status == http.StatusBadRequest && v.responds() && v.engine != first.engine {
			happened["request: moved after a refusal"] = true
		}
		if v == first && v.path != x.route && !s.plan.gpus {
			happened["request: translated"] = true
		}
		if x.texts == 0 && v != first && first.wrote.IsZero() && first.ended.After(v.began) {
			happened["request: hedged before its first token"] = true
		}
		texts := v.texts()
		if len(texts) == x.texts {
			continue
		}
		if v.engine != first.engine {
			happened["batch: split over engines"] = true
		}
		for _, text := range texts {
			if embedded[text] {
				happened["batch: repeated a text"] = true
			}
			embedded[text] = true
		}
	}
	for what, did := range happened {
		if did {
			s.reached[what]++
		}
	}
}

// brokeBetweenCalls tells whether the first engine of a stream has made only some of its tool calls, although the client stayed.
func (x *exchange) brokeBetweenCalls() bool {
	first := slices.IndexFunc(x.visits, (*visit).streams)
	if first < 0 || !x.stream || x.err != nil {
		return false
	}
	made := len(x.visits[first].calls)
	return made > 0 && made < x.calls
}

// changedEngine tells whether two engines have streamed a part of the response.
func (x *exchange) changedEngine() bool {
	first := slices.IndexFunc(x.visits, (*visit).streams)
	return slices.ContainsFunc(x.visits, func(v *visit) bool { return v.streams() && v.engine != x.visits[first].engine })
}

// retriesForCapacity counts the refusals of engines that were full, and had requests for other models. The scheduler counts
// slots for each model, so several models together can overfill a short queue.
func (s *storm) retriesForCapacity() (retries int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, x := range s.exchanges {
		for _, v := range x.visits {
			if v.status == http.StatusServiceUnavailable && s.otherModelsInside(x, v) > 0 {
				retries++
			}
		}
	}
	return retries
}

// checkNothingActed requires that a cluster without faults has seen no failure, and has repaired nothing.
func (s *storm) checkNothingActed() {
	allowed := s.retriesForCapacity()
	if n := s.reached["attempts: failed"]; n > 0 && !retryAfterFullQueue.Applies(n <= allowed) {
		s.t.Errorf("without any fault, the metrics count %d failed attempts, want at most %d", n, allowed)
	}
	if n := s.reached["resumed"]; n > 0 {
		s.t.Errorf("without any fault, the metrics count %d resumes, want none", n)
	}

	for _, m := range s.inCluster() {
		var faults api.Faults
		if err := s.operate(m.index, http.MethodGet, "/api/v1/faults", nil, &faults); err != nil {
			s.t.Errorf("get the faults of %s: %v", m.name, err)
		}
		if s.reached["response: to a truncated prompt"]+s.reached["response: refused as too long"] > 0 {
			faults.Faults = slices.DeleteFunc(faults.Faults, func(f cluster.Incident) bool {
				return truncationListedAsFault.Applies(f.ID == "prompt_cut")
			})
		}
		if len(faults.Faults)+len(faults.Remedies)+len(faults.Down) > 0 {
			s.t.Errorf("without any fault, %s reports %+v", m.name, faults)
		}
	}
}
