package catalog

import (
	"encoding/json"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// An Ollama reports the context window for which a model was trained, and agents fill that. The gateway reports the one that a prompt can
// really have, so that they compact a conversation before it is truncated.

// UsableContext returns the largest context window of the replicas that a request can reach. It returns 0 unless a node
// chooses their windows, and the window of each is known.
func UsableContext(replicas iter.Seq[cluster.Replica]) (tokens int) {
	sized := false
	for r := range replicas {
		if isOut(r.Target) {
			continue
		}
		usual, most := r.Window()
		if most == 0 {
			return 0
		}
		if usual == 0 { // the default may be larger than a low limit
			most = max(most, cluster.UsualContext)
		}
		tokens, sized = max(tokens, most), sized || r.Model.MaxContext > 0
	}
	if !sized {
		return 0
	}
	return tokens
}

// withContextLength returns an element of /v1/models with a context window, under OpenRouter's name for it. It stays as
// Ollama wrote it if the window is no larger than Ollama's smallest default.
func withContextLength(record json.RawMessage, tokens int) json.RawMessage {
	if tokens <= cluster.UsualContext {
		return record
	}
	return rawjson.With(record, rawjson.Field{Name: "context_length", Value: rawjson.Literal(strconv.Itoa(tokens))}).Bytes()
}

// LowerShown overwrites a greater context length in an Ollama's response to /api/show.
func LowerShown(body []byte, usable int) {
	shown, _, err := rawjson.First(body)
	if err != nil {
		return
	}
	info := shown.Get("model_info")
	lower(info.Get(info.Get("general.architecture").Inside().String()+".context_length"), usable)
	lower(shown.Get("details").Get("context_length"), usable)
}

// withUsableContext returns an element of /api/tags with at most that context length. `ollama launch` gives it to the agents.
func withUsableContext(record json.RawMessage, usable int) json.RawMessage {
	if usable == 0 || record == nil {
		return record
	}
	record = slices.Clone(record)
	lower(rawjson.Value(record).Get("details").Get("context_length"), usable)
	return record
}

// lower overwrites a number that is greater than most. Spaces keep the length of the text.
func lower(number rawjson.Value, most int) {
	digits := strconv.Itoa(most)
	if n, _ := number.Number(); n > float64(most) && len(digits) <= len(number) {
		copy(number, digits+strings.Repeat(" ", len(number)))
	}
}
