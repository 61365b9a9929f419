package gateway

import (
	"errors"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// vet reads a continuation, which is another engine's rest of an interrupted response, until it is known to continue the client's text.
// The records stay in the buffer. The rest of a response in JSON is read to its end, because the engine may not enforce the format there.
func (r *resumer) vet(next *continuation, before resume.Response, facts resume.Facts) error {
	// Without any text so far, there is nothing to check: the thinking goes on, and the engine's grammar starts after it.
	if before.Text == "" {
		return nil
	}

	format := resume.FormatOf(before, facts)
	// A background job's JSON is checked while it is relayed, so that another pause loses none of it.
	if r.isBackground && r.mayStartOver {
		next.format = format
		format = nil
	}
	// Plain text needs a check only if it was sent as an assistant message, after which the model may begin to think again.
	if format == nil && next.method != resume.Prefill {
		return nil
	}

	cancel := next.cancel
	silent := time.AfterFunc(local.LoadTimeout, func() { cancel(errors.New("the engine stopped sending")) })
	defer silent.Stop()

	whole := []byte(before.Text)
	repeat := r.repeatBy(next)
	return next.readUntil(func(e dialect.Event) (bool, error) {
		e = next.corrected(e)
		if strings.TrimSpace(dialect.Unescape(e.Thinking)) != "" {
			return false, methodError("it started thinking again, or treats the continuation as thinking")
		}
		if _, same := repeat.Follow(e); !same {
			return false, methodError("it did not repeat the tool calls that were already sent")
		}
		if format == nil {
			hasBegun := len(e.Text) > 0 || e.Tool || e.Done
			return hasBegun && repeat.CaughtUp(), nil
		}

		// The timeout is long, because an engine may be silent during the prefill of another request.
		if e.HasOutput() {
			silent.Reset(local.LoadTimeout)
		}
		whole = append(whole, dialect.Unescape(e.Text)...)
		if !format.Allows(whole, e.Done) {
			return false, errInvalidJSON
		}
		return e.Done, nil
	})
}

const errInvalidJSON = methodError("its continuation does not produce the JSON that the request asks for")

// corrected returns an Event of the continuation with the thinking and the text that the client should get.
func (c *continuation) corrected(e dialect.Event) dialect.Event {
	if c.parse == nil {
		return e
	}
	piece := c.parse(resume.Output{Thinking: dialect.Unescape(e.Thinking), Text: dialect.Unescape(e.Text)}, e.Done)
	e.Thinking = rawjson.Quote(piece.Thinking).Inside()
	e.Text = rawjson.Quote(piece.Text).Inside()
	return e
}
