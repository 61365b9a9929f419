package gateway

import (
	"errors"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// vet reads a continuation until it is known to continue the client's text. The records stay in the buffer. The rest of a response in JSON
// is read to its end, because no grammar may have guided it.
func (r *resumer) vet(next *continuation, before resume.Response, facts resume.Facts) error {
	format := resume.FormatOf(before, facts)
	if format == nil && next.method != resume.Prefill {
		return nil
	}
	cancel := next.cancel
	silent := time.AfterFunc(local.LoadTimeout, func() { cancel(errors.New("the engine stopped sending")) })
	defer silent.Stop()
	whole := []byte(before.Text)
	return next.readUntil(func(e dialect.Event) (bool, error) {
		if strings.TrimSpace(dialect.Unescape(e.Thinking)) != "" {
			return false, methodError("it started thinking again, or treats the continuation as thinking")
		}
		if format == nil {
			return len(e.Text) > 0 || e.Tool || e.Done, nil
		}
		if e.Says() {
			silent.Reset(local.LoadTimeout) // an engine may be silent during the prefill of another request
		}
		whole = append(whole, dialect.Unescape(e.Text)...)
		if !format.Allows(whole, e.Done) {
			return false, methodError("its continuation does not produce the JSON that the request asks for")
		}
		return e.Done, nil
	})
}
