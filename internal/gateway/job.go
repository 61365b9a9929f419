package gateway

import (
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

// job is the failover loop of one request: it asks engines until the client has its response or an error.
// Only the request's goroutine uses it. job_retry.go has the steps before a response, and job_resume.go those in the middle of one.
type job struct {
	g   *Gateway
	x   *exchange
	req *request

	claim    *cluster.Claim // the request as the scheduler last saw it, narrowed by the failures so far
	tried    failover.Tried
	errors   failover.Errors
	last     failover.Action // the action that is running, or has just failed
	cause    *failure        // what the job is trying to overcome; nil while all is well
	retried  bool            // the only engine has been asked a second time
	wasted   int             // failed retries, which count against the retry budget unless the request succeeds after all
	fallback fallbackState
	pauser   *pauser // nil unless the request is a background job that may be paused

	lackWindow []cluster.EngineID // the other engines that could not give the job its context window after the last pause

	stream *stream // nil until an engine has begun one
	search search  // for an engine that resumes the stream
}

func (g *Gateway) newJob(x *exchange, req *request) *job {
	return &job{g: g, x: x, req: req, claim: req.claim()}
}

// serve serves the request. A large batch of embeddings is split into pieces for several engines, and any other request goes through the
// failover loop. If serve returns an error, the client has received nothing.
func (j *job) serve() error {
	j.g.budget.earn()
	if err := j.g.serveInPieces(j.x, j.req); !errors.Is(err, errUnsplit) {
		return err
	}
	return j.run()
}

// run carries out one action after the other, until the response has ended or failover.Decide gives up.
func (j *job) run() error {
	defer j.close()
	defer j.reportEnd()
	j.makePausable()

	step := failover.Step{Action: failover.Begin}
	for step.Action != failover.GiveUp {
		failed := j.do(step.Action)
		// A background job books the time of every attempt, even of a successful one. For other jobs the pauser is nil, and does nothing.
		yieldsUntil := j.pauser.end()
		if failed == nil {
			return nil
		}
		j.note(failed, yieldsUntil)
		step = failover.Decide(j.state(), failed.kind)
	}

	// Once a stream has begun, the error goes into that stream.
	if j.stream != nil {
		j.failStream(step.Why)
		return nil
	}
	return j.failRequest()
}

// do carries out an action, and goes on until the response has ended or something has failed.
func (j *job) do(action failover.Action) *failure {
	j.last = action
	switch action {
	case failover.Resume:
		return j.resume()
	case failover.Unpause:
		return j.unpause()
	case failover.Move:
		return j.move()
	case failover.Switch:
		return j.switchTo(j.cause.next)
	case failover.Close:
		return j.switchTo(onlyEnd())
	case failover.Relay, failover.RelayToEnd:
		j.stay(action == failover.RelayToEnd)
		return j.relay()
	case failover.StartOver, failover.StartOverUnstreamed:
		j.dropStream(action)
	case failover.Fallback:
		j.allowFallback()
	}

	// All other actions send the client's request to an engine from the beginning.
	return j.tryNextEngine(action)
}

// note records what a failure says about its engine and about the request. If the failure is the pause of a background job, the job lets
// higher priorities go first until yieldsUntil.
func (j *job) note(failed *failure, yieldsUntil time.Time) {
	// A paused job that finds its engine full simply goes back to the queue.
	if failed.kind == failover.Full && j.last == failover.Unpause {
		return
	}

	// Relay is the action that passes an engine's stream on, so a failure during it comes from that engine.
	switch {
	case failed.kind == failover.Paused:
		j.notePause(failed, yieldsUntil)
	case failed.kind == failover.MethodFailed && j.last == failover.Relay:
		j.noteFailedContinuation(failed)
	case j.stream == nil:
		j.noteAttempt(failed)
	case j.last == failover.Relay:
		j.noteBreak(failed)
	default:
		// An engine was to take the broken stream over, and has not.
		j.noteSuccessor(failed)
	}
}

// state returns the facts for the next decision.
func (j *job) state() failover.State {
	var s failover.State
	if j.stream != nil {
		s = j.stream.state()
		s.Left = j.leftForStream()
	} else {
		s.Left.Fallback = j.mayFallBack()
	}

	s.Repeat = j.req.repeat()
	s.OwnContext = j.req.NumCtx > 0
	s.Last = j.last
	s.Tried = j.tried.Len()
	s.Retried = j.retried
	s.Errors = j.errors
	if j.cause != nil {
		s.Cause = j.cause.kind
	}
	return s
}

// close books the cost of a stream, and then frees its slot, so that the next request in the queue is checked against that cost.
func (j *job) close() {
	if j.stream == nil {
		return
	}
	j.stream.countTokens()
	j.g.bookUsage(j.x)
	j.stream.close()
}
