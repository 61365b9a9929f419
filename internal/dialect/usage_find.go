package dialect

import (
	"bytes"
	"cmp"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// findUsage returns the last token counts in a part of any response.
func findUsage(part []byte) Usage {
	return Usage{
		Prompt: lastCount(part, "prompt_eval_count", "prompt_tokens", "input_tokens", "tokens_evaluated"),
		Output: lastCount(part, "eval_count", "completion_tokens", "output_tokens", "tokens_predicted"),
	}
}

// FindInputTokens returns the token count of a response that generates no text, such as embeddings.
func FindInputTokens(body []byte) int { return lastCount(body, "prompt_eval_count", "prompt_tokens") }

// FindCachedUsage returns the token counts at the end of a complete response. It returns zeros unless they include the cached tokens.
func FindCachedUsage(end []byte) Usage {
	if cached := lastMember(end, "prompt_eval_cached_count"); cached != nil {
		return Usage{Prompt: lastCount(end, "prompt_eval_count"), Cached: TokenCount(cached), Output: lastCount(end, "eval_count")}
	}

	var ev Event
	usage := lastMember(end, "usage")
	readUsage(usage, &ev)
	hasCached := lastMember(usage, "cached_tokens") != nil || lastMember(usage, "cache_read_input_tokens") != nil
	if !hasCached || ev.Output == 0 {
		return Usage{}
	}
	return ev.Usage
}

// FindTimings returns the counts at the end of a response, with the engine's own time for the output. It returns zeros if the
// engine reports no times.
func FindTimings(end []byte) Usage {
	// Only Ollama's own routes have eval_count.
	if output := lastCount(end, "eval_count"); output > 0 {
		nanoseconds, _ := lastMember(end, "eval_duration").Number()
		return Usage{Prompt: lastCount(end, "prompt_eval_count"), Output: output, Eval: time.Duration(nanoseconds)}
	}

	// The /v1 routes have timings if the client has asked for the usage.
	var ev Event
	readTimings(lastMember(end, "timings"), &ev)
	return ev.Usage
}

// UsageFinder finds the token counts in a body that is read in pieces. They may be anywhere, since Ollama can write megabytes of
// logprobs after them.
type UsageFinder struct {
	found Usage
	seam  []byte // the end of the pieces so far, because a count may lie in two of them
	// records counts the records of a stream of /completion or /infill. Each but the last carries one token. They are counted because
	// the counts inside them cover only one of the request's prompts.
	records int
}

// seamLength is longer than any count with its name.
const seamLength = 64

// Read takes the next piece, and returns the counts so far.
func (f *UsageFinder) Read(piece []byte) Usage {
	// The border between the last piece and this one is searched first, so that later counts win.
	f.seam = append(f.seam, piece[:min(len(piece), seamLength)]...)
	f.search(f.seam)
	if len(piece) > seamLength {
		f.search(piece)
		f.seam = append(f.seam[:0], piece[len(piece)-seamLength:]...)
	}
	f.seam = f.seam[max(0, len(f.seam)-seamLength):]

	f.records += bytes.Count(piece, []byte(`"tokens_predicted":`))
	f.found.Output = max(f.found.Output, f.records-1)
	return f.found
}

func (f *UsageFinder) search(part []byte) {
	u := findUsage(part)
	f.found.Prompt = cmp.Or(u.Prompt, f.found.Prompt)
	f.found.Output = cmp.Or(u.Output, f.found.Output)
}

// lastCount returns the last value of the first of the names that occurs in a part of a JSON text, or 0 if none occurs.
func lastCount(part []byte, names ...string) int {
	for _, name := range names {
		if value := lastMember(part, name); value != nil {
			return TokenCount(value)
		}
	}
	return 0
}

// lastMember returns the value of the last member with a name, at any depth. A string cannot hold a key, since its quotes are escaped.
func lastMember(part []byte, name string) rawjson.Value {
	key := []byte(`"` + name + `":`)

	// Searching forwards repeatedly is much faster than bytes.LastIndex.
	var last []byte
	for {
		_, after, found := bytes.Cut(part, key)
		if !found {
			break
		}
		part = after
		last = after
	}
	if last == nil {
		return nil
	}

	// The value is nil if the part ends inside it.
	value, _, _ := rawjson.First(last)
	return value
}
