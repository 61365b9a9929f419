package gateway

import (
	"context"
	"unicode"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// If an engine is silent or its node is drained, a second engine resumes the response while the first may still be working. This file
// reads the second one's response until it is ahead. With resume.Replay, that engine starts from the beginning and has to catch up.

const (
	errDiverged cannotResumeError = "it generated a different response to the same request"
	errOnlyEnds cannotResumeError = "it made no tool call, and the original engine may still be generating a tool call"
)

// takeOver has an engine resume a response that another one is still generating. It returns when the engine has sent
// something that the client does not have.
func (r *resumer) takeOver(ctx context.Context, granted grant) (*continuation, *failure) {
	next, failed := r.continueOn(ctx, granted, noHedge)
	if failed != nil || next.method == resume.Finish {
		return next, failed
	}

	var err error
	switch {
	case next.method == resume.Replay && r.mayStartOver:
		// The client has nothing yet, so the texts need not match. The new one only has to be as long.
		tokens := 0
		err = next.readUntil(func(e dialect.Event) (bool, error) {
			tokens += e.Tokens()
			return tokens >= r.tokens || e.Done, nil
		})
	default:
		err = next.readUntil(r.followUntilNew(next))
	}

	if err != nil {
		next.drop()
		return nil, failedAt(granted.Target, err)
	}
	return next, nil
}

// outrun is like takeOver, but for a first engine that may be working in silence, such as on a tool call. A single token of the second
// engine proves nothing then, so outrun returns only when that engine has got through the silent part itself. A continuation that adds
// nothing and merely ends the response is refused, unless mayEnd is set.
func (r *resumer) outrun(ctx context.Context, granted grant, mayEnd bool) (*continuation, *failure) {
	next, failed := r.continueOn(ctx, granted, noHedge)
	if failed != nil {
		return nil, failed
	}

	var adds bool
	var err error
	if next.method != resume.Finish {
		adds, err = r.readThroughSilence(next)
	}
	if err == nil && !adds && !mayEnd {
		err = errOnlyEnds
	}

	if err != nil {
		next.drop()
		return nil, failedAt(granted.Target, err)
	}
	return next, nil
}

// readThroughSilence reads a continuation up to the end of its silent part, or until its buffer is full. It reports whether the
// continuation adds output for which it is worth giving up the first engine.
func (r *resumer) readThroughSilence(next *continuation) (adds bool, err error) {
	isNew := func(dialect.Event) (bool, error) { return true, nil }
	if !r.mayStartOver {
		isNew = r.followUntilNew(next)
	}

	// Where the first engine may be generating a tool call, mere text is no substitute for it.
	textCounts := !r.req.has(dialect.Tools) || !r.mayBeginCall()
	err = next.readUntil(func(e dialect.Event) (bool, error) {
		if more, err := isNew(e); !more {
			return false, err
		}
		addsText := textCounts && len(trimmed(e.Text)) > 0
		adds = adds || e.Tool || addsText

		if e.Done || next.n > maxReadAhead {
			return true, nil
		}
		// If the response starts over after a complete call, its first call is nothing new, so it is read to its end.
		if r.mayStartOver && r.calls.hasWhole() {
			return false, nil
		}
		// The call must be complete, because some engines send its name at once, and then fall silent.
		return r.req.endsSilence(e) && !next.inToolCall, nil
	})
	return adds, err
}

// mayBeginCall reports whether the response has a tool call, or has stopped at a punctuation mark. Models seldom begin their first call
// in the middle of a sentence.
func (r *resumer) mayBeginCall() bool {
	if r.calls.hasWhole() {
		return true
	}

	output := trimmed(r.text)
	if len(output) == 0 {
		output = trimmed(r.thinking)
	}

	last, size := utf8.DecodeLastRune(output)
	isMidSentence := last == ',' || unicode.IsLetter(last) || unicode.IsDigit(last)
	return size > 0 && !isMidSentence
}

// followUntilNew returns a function that follows the records of a continuation. That function returns true from the first record that
// is new to the client.
func (r *resumer) followUntilNew(next *continuation) func(dialect.Event) (bool, error) {
	repeat := r.repeatBy(next)
	mayThinkAgain := r.g.cfg().Resume.Thinking == thinkingRestart && len(trimmed(r.text)) == 0 && !r.calls.hasWhole()
	isAhead := false
	isSame := true

	return func(e dialect.Event) (bool, error) {
		if isSame && !isAhead {
			isAhead, isSame = repeat.Follow(e)
		}
		if !isSame && !mayThinkAgain {
			return false, errDiverged
		}

		// Thinking that differs from the client's counts only once it has ended, because the first engine may just be slow.
		thinkingEnded := e.Tool || e.Done || len(e.Text) > 0
		if !isSame && thinkingEnded {
			isAhead = true
		}
		return isAhead, nil
	}
}

// repeatBy returns a Repeat for what a continuation generates again. That is the client's tool calls, and with Replay also its text.
func (r *resumer) repeatBy(next *continuation) *dialect.Repeat {
	if next.method == resume.Replay {
		return dialect.NewRepeat(r.text, r.thinking, r.calls.whole, nil)
	}
	return dialect.NewRepeat(nil, nil, r.calls.whole, next.tools)
}
