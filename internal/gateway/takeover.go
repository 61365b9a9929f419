package gateway

import (
	"context"
	"unicode"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// A hedge and a drain ask a second engine while the first still works. This file reads the second one until it has overtaken.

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
	case next.method != resume.Replay:
		err = next.readUntil(func(e dialect.Event) (bool, error) { return e.Says(), nil })
	case r.mayStartOver: // the client waits for the end
		pieces := 0
		err = next.readUntil(func(e dialect.Event) (bool, error) {
			pieces += e.Tokens()
			return pieces >= r.pieces || e.Done, nil
		})
	default:
		err = next.readUntil(r.followReplay())
	}
	if err != nil {
		next.drop()
		return nil, failedAt(granted.Target, err)
	}
	return next, nil
}

// outrun is takeOver for when the first engine may be working in silence, such as on a tool call. A single token of the second engine
// proves nothing then, so outrun returns only when that engine has got through the silent part itself. A continuation that only ends the
// response is accepted only with mayEnd.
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

// readThroughSilence reads a continuation up to the end of its silent part, or until its buffer is half full. It reports whether the
// continuation is worth more than the call that the first engine may be generating.
func (r *resumer) readThroughSilence(next *continuation) (adds bool, err error) {
	isNew := func(dialect.Event) (bool, error) { return true, nil }
	if next.method == resume.Replay && !r.mayStartOver {
		isNew = r.followReplay()
	}
	textCounts := !r.req.has(dialect.Tools) || !r.mayBeginCall()
	err = next.readUntil(func(e dialect.Event) (bool, error) {
		if more, err := isNew(e); !more {
			return false, err
		}
		adds = adds || e.Tool || (textCounts && len(trimmed(e.Text)) > 0)
		if r.mayStartOver && r.calls.whole { // the continuation starts over, and its first call is nothing new
			return e.Done || next.n > maxRecord/2, nil
		}
		through := r.req.endsSilence(e) && !next.calling // some engines send a call's name at once, and then fall silent
		return through || e.Done || next.n > maxRecord/2, nil
	})
	return adds, err
}

// mayBeginCall reports whether the response has stopped at a punctuation mark. Models seldom begin a tool call in the middle of a sentence.
func (r *resumer) mayBeginCall() bool {
	said := trimmed(r.text)
	if len(said) == 0 {
		said = trimmed(r.thinking)
	}
	last, size := utf8.DecodeLastRune(said)
	return size > 0 && last != ',' && !unicode.IsLetter(last) && !unicode.IsDigit(last)
}

// followReplay returns a function that follows the records of a regenerated response. That function returns true from
// the first record that is new to the client. Thinking that differs from the client's counts only once it has ended,
// because the first engine may just be slow.
func (r *resumer) followReplay() func(dialect.Event) (bool, error) {
	repeat, more, same := dialect.NewRepeat(r.text, r.thinking), false, true
	mayThinkAgain := r.g.cfg().Resume.Thinking == thinkingRestart && len(trimmed(r.text)) == 0
	return func(e dialect.Event) (bool, error) {
		if same && !more {
			more, same = repeat.Follow(e)
		}
		if !same && !mayThinkAgain {
			return false, errDiverged
		}
		more = more || (!same && (e.Tool || e.Done || len(e.Text) > 0))
		return more, nil
	}
}
