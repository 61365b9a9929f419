package dialect

import (
	"iter"
	"strconv"
)

// logprobList returns log probabilities as the list that Ollama's API, chat completions and the Responses API have in common. It
// returns nil if there are none, and false if the list would be longer than limit, since an entry may grow twentyfold.
func logprobList(raw []byte, limit int) (_ []byte, fits bool) {
	if len(raw) == 0 {
		return nil, true
	}
	list := raw
	if raw[0] == '{' {
		list = member(raw, "content")
	}
	b := []byte{'['}
	if filled(list) {
		b = appendEntries(b, list, limit)
	} else {
		b = appendColumns(b, raw, limit)
	}
	if len(b) == 1 || len(b) > limit {
		return nil, len(b) == 1
	}
	return append(b, ']'), true
}

// appendEntries appends a list of log probabilities. It stops when b is longer than limit.
func appendEntries(b, list []byte, limit int) []byte {
	for entry := range elements(list) {
		b = append(openEntry(separated(b), entry), `,"top_logprobs":[`...)
		for top := range elements(member(entry, "top_logprobs")) {
			if b = append(openEntry(separated(b), top), '}'); len(b) > limit {
				return b
			}
		}
		if b = append(b, "]}"...); len(b) > limit {
			return b
		}
	}
	return b
}

// appendColumns is appendEntries for a completion, which has one list for each member.
func appendColumns(b, raw []byte, limit int) []byte {
	nextLogprob, stopLogprobs := iter.Pull(elements(member(raw, "token_logprobs")))
	defer stopLogprobs()
	nextTops, stopTops := iter.Pull(elements(member(raw, "top_logprobs")))
	defer stopTops()
	for token := range elements(member(raw, "tokens")) {
		logprob, _ := nextLogprob()
		tops, _ := nextTops()
		b = append(openLogprob(separated(b), inside(token), logprob, nil), `,"top_logprobs":[`...)
		for token, logprob := range members(tops) {
			if b = append(openLogprob(separated(b), token, logprob, nil), '}'); len(b) > limit {
				return b
			}
		}
		if b = append(b, "]}"...); len(b) > limit {
			return b
		}
	}
	return b
}

func openEntry(b, entry []byte) []byte {
	return openLogprob(b, inside(member(entry, "token")), member(entry, "logprob"), member(entry, "bytes"))
}

// openLogprob appends a token without the closing brace. Without a list of bytes, the token's own are written.
func openLogprob(b, token, logprob, bytes []byte) []byte {
	if len(logprob) == 0 || (logprob[0] != '-' && (logprob[0] < '0' || logprob[0] > '9')) {
		logprob = []byte("-9999") // OpenAI's number for a token that cannot occur
	}
	b = appendMember(appendRaw(append(b, `{"token":`...), token), "logprob", logprob)
	b = append(b, `,"bytes":[`...)
	if filled(bytes) {
		for c := range elements(bytes) {
			b = strconv.AppendInt(separated(b), int64(whole(c)), 10)
		}
	} else {
		for _, c := range unescape(nil, token) {
			b = strconv.AppendInt(separated(b), int64(c), 10)
		}
	}
	return append(b, ']')
}
