package gateway

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// A client that has lost its entry node sends several requests to the next one, and says what each is for. That node can then record them
// as one response that has failed over.

// stepHeader carries the step of `ollamamax connect`. The web UI appends it to its request ID instead, as in ID#3-resume, because the
// CORS rules do not allow this header.
const stepHeader = "X-Failover-Step"

const (
	stepPrepare = "prepare" // renders the chat template or counts tokens
	stepResume  = "resume"  // generates the rest of the response, or all of it again
)

// failoverStep returns the step that the client has named, if any.
func (x *exchange) failoverStep() string {
	if step := x.r.Header.Get(stepHeader); step != "" {
		return step
	}
	_, suffix, _ := strings.Cut(x.id, "#")
	_, step, _ := strings.Cut(suffix, "-")
	return step
}

// onlyPreparedFailover reports whether a finished request was a mere step of a failover. The client's word is not enough, or it could keep
// any request out of the history. So whatever has generated a token is recorded.
func (x *exchange) onlyPreparedFailover(e *api.HistoryEntry) bool {
	if x.failoverStep() != stepPrepare {
		return false
	}
	_, generates := dialect.FormOf(x.route.path)
	return generates && e.Result == api.ResultDone && e.OutputTokens == 0
}

// isFailingOver reports whether an earlier attempt of `ollamamax connect` has failed, or had begun the response.
func (x *exchange) isFailingOver() bool {
	return x.progress.failed.Load() != nil || x.spent.worked.Load()
}
