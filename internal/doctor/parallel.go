package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// SuggestParallel needs the latest HistoryLimit requests of the last HistoryPeriod.
const (
	HistoryPeriod = 7 * 24 * time.Hour
	HistoryLimit  = 1000
)

const (
	// Requests have queued often if at least minQueued of them, and one in queuedOneIn, have waited for minWait.
	minQueued   = 10
	queuedOneIn = 5
	minWait     = time.Second

	// maxSuggestedSlots is the most slots that are suggested.
	maxSuggestedSlots = 4
	// estimateMargin is added to the VRAM reserve for errors of the estimate, which is all that the suggestion rests on.
	estimateMargin = 256 << 20
)

// oneSlotFamilies are the architectures to which Ollama 0.40.4 gives one slot, whatever OLLAMA_NUM_PARALLEL says.
var oneSlotFamilies = []string{
	"lfm2", "lfm2moe", "mllama", "nemotron_h", "nemotron_h_moe", "nemotron_h_omni",
	"qwen35", "qwen35moe", "qwen3next", "qwen3vl", "qwen3vlmoe",
}

// SuggestParallel suggests OLLAMA_NUM_PARALLEL for each node on which requests have often queued for a model's only slot, if its VRAM has
// room for more. That is neither a problem nor a warning.
func SuggestParallel(nodes []*cluster.Node, history []api.HistoryEntry) []Finding {
	var findings []Finding
	for _, n := range nodes {
		if what := parallelSuggestion(n, history); what != "" {
			findings = append(findings, Finding{Where: n.Name, What: what})
		}
	}
	return findings
}

// parallelSuggestion returns the suggestion for a node, or "". It names the model whose requests have queued most.
func parallelSuggestion(n *cluster.Node, history []api.HistoryEntry) string {
	if !isOllamaWithOneSlot(n) {
		return ""
	}

	requests := map[string][]api.HistoryEntry{}
	for _, e := range history {
		if e.Node == n.Name && e.Engine == "" && e.OutputTokens > 0 {
			requests[e.Model] = append(requests[e.Model], e)
		}
	}

	var busiest cluster.Model
	var mostQueued int
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		m, _ := n.Model(name)
		queued := queuedForSlot(requests[name])
		isOften := queued >= minQueued && queued*queuedOneIn >= len(requests[name])
		if isOften && queued > mostQueued && takesSeveralSlots(m) {
			busiest = m
			mostQueued = queued
		}
	}
	if mostQueued == 0 {
		return ""
	}

	own := requests[cluster.CanonicalModel(busiest.Name)]
	window := largestWindow(own)
	for slots := maxSuggestedSlots; slots > 1; slots-- {
		if !hasRoomForSlots(n, busiest, requests, slots) {
			continue
		}
		cost := vramWith(busiest, window, slots) - vramWith(busiest, window, 1)
		return fmt.Sprintf("%d of %d recent requests for %s were queued, because its Ollama serves one at a time. "+
			"Restarted with OLLAMA_NUM_PARALLEL=%d, it would serve %[4]d at once, each somewhat more slowly. "+
			"That takes up to %s more VRAM at a context window of %d tokens, and divides the largest window by about %[4]d",
			mostQueued, len(own), plaintext.Line(busiest.Name), slots, cluster.FormatMemory(cost), window)
	}
	return ""
}

// isOllamaWithOneSlot reports whether a node's main engine is a running Ollama that is known to serve one request at a time. Slots that
// engine.slots has set would stay as they are.
func isOllamaWithOneSlot(n *cluster.Node) bool {
	if n.Condition != cluster.Alive || n.Engine == nil || !n.Engine.Can().Truncates {
		return false
	}

	most := 0
	for _, m := range n.Models {
		most = max(most, m.Slots)
	}
	return most == 1 && n.Slots.Total == 0
}

// takesSeveralSlots reports whether OLLAMA_NUM_PARALLEL applies to a model, and what a slot costs is known.
func takesSeveralSlots(m cluster.Model) bool {
	family := gjson.GetBytes(m.Tags, "details.family").Str
	return !slices.Contains(oneSlotFamilies, family) && !m.MLX() && m.Shape().PerToken > 0
}

// queuedForSlot counts the requests for one model that have waited while another of them was served. That leaves out those that have
// waited for something else, such as VRAM or a sleeping node.
func queuedForSlot(requests []api.HistoryEntry) (count int) {
	after := func(e *api.HistoryEntry, ms int64) time.Time { return e.At.Add(time.Duration(ms) * time.Millisecond) }
	for i := range requests {
		waiter := &requests[i]
		var behindOthers time.Duration
		for j := range requests {
			other := &requests[j]
			from := max(after(other, other.QueueMS+other.LoadMS).Sub(waiter.At), 0)
			until := min(after(other, other.TotalMS).Sub(waiter.At), time.Duration(waiter.QueueMS)*time.Millisecond)
			behindOthers += max(until-from, 0)
		}

		if behindOthers >= minWait {
			count++
		}
	}
	return count
}

// largestWindow returns the largest context window of some requests.
func largestWindow(requests []api.HistoryEntry) int {
	var window int
	for _, e := range requests {
		window = max(window, cluster.BoundedTokens(int(e.Context)))
	}
	return cmp.Or(window, cluster.UsualContext)
}

// hasRoomForSlots reports whether the busiest model fits into VRAM with so many slots. The setting holds for all models, so it must neither
// push another one that is in use onto the CPU, nor make two evict each other that fit together now.
func hasRoomForSlots(n *cluster.Node, busiest cluster.Model, requests map[string][]api.HistoryEntry, slots int) bool {
	vram := n.Main().Machine().VRAM()
	available := vram.Free
	for _, l := range n.Loaded {
		available += l.VRAM
	}
	available = min(available, vram.Total)
	reserve := n.VRAMReserve() + estimateMargin

	size := func(name string, slots int) int64 {
		m, _ := n.Model(name)
		return vramWith(m, largestWindow(requests[name]), slots)
	}
	fitsBeside := func(name, loaded string, slots int) bool {
		free := available - size(loaded, slots)
		return cluster.VRAMToLoadBeside(size(name, slots), reserve) <= free
	}

	for name := range requests {
		grows := name == cluster.CanonicalModel(busiest.Name) || size(name, slots) > size(name, 1)
		if grows && size(name, slots) > available-reserve {
			return false
		}
		for other := range requests {
			if other != name && fitsBeside(name, other, 1) && !fitsBeside(name, other, slots) {
				return false
			}
		}
	}
	return true
}

// vramWith returns the VRAM that a model takes if OLLAMA_NUM_PARALLEL is slots.
func vramWith(m cluster.Model, window, slots int) int64 {
	if !takesSeveralSlots(m) {
		slots = 1
	}
	shape := m.Shape()
	return shape.Estimate(cluster.LoadOptions{Tokens: window, Slots: slots}).GPU()
}
