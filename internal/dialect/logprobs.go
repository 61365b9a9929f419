package dialect

import (
	"slices"
	"strconv"
)

// logprobList returns log probabilities as the list that Ollama's forms, chat completions and responses have in common. It returns
// nil if there are none.
func logprobList(raw []byte) []byte {
	if len(raw) == 0 {
		return nil
	}
	list := raw
	if raw[0] == '{' {
		list = member(raw, "content")
	}
	b := []byte{'['}
	if filled(list) {
		for entry := range elements(list) {
			b = append(openEntry(separated(b), entry), `,"top_logprobs":[`...)
			for top := range elements(member(entry, "top_logprobs")) {
				b = append(openEntry(separated(b), top), '}')
			}
			b = append(b, "]}"...)
		}
	} else {
		b = appendColumns(b, raw)
	}
	if len(b) == 1 {
		return nil
	}
	return append(b, ']')
}

// appendColumns appends the log probabilities of a completion, which has one list for each member.
func appendColumns(b, raw []byte) []byte {
	logprobs := slices.Collect(elements(member(raw, "token_logprobs")))
	tops := slices.Collect(elements(member(raw, "top_logprobs")))
	i := 0
	for token := range elements(member(raw, "tokens")) {
		if i == len(logprobs) {
			break
		}
		b = append(openLogprob(separated(b), inside(token), logprobs[i], nil), `,"top_logprobs":[`...)
		if i < len(tops) {
			for token, logprob := range members(tops[i]) {
				b = append(openLogprob(separated(b), token, logprob, nil), '}')
			}
		}
		b = append(b, "]}"...)
		i++
	}
	return b
}

func openEntry(b, entry []byte) []byte {
	return openLogprob(b, inside(member(entry, "token")), member(entry, "logprob"), member(entry, "bytes"))
}

// openLogprob appends a token without the closing brace. Without a list of bytes, the token's own are written.
func openLogprob(b, token, logprob, bytes []byte) []byte {
	if len(logprob) == 0 || logprob[0] != '-' && (logprob[0] < '0' || logprob[0] > '9') {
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
