// Package failover decides what the gateway does after a failure. It has no clock, no I/O and no goroutine.
//
// Decide takes the State of a request and the Kind of the failure, and returns the next Action. The loop in the gateway's job.go
// carries it out. Embedding batches and hedges, which send a silent request to a second engine as well, ask Decide too. Each of these
// keeps its failed engines in a Tried.
//
// Invariants: a request that may have changed an engine never goes to a second one. What the client has received is never
// taken back. Only a model ends its turn. Silence alone never ends a response with an error.
//
// To add a reason to retry, recognize it in the gateway's attempt_classify.go. If no Kind leads to the right action, add one to kind.go,
// a case to this file, and its rows to the tables in decide_test.go.
package failover

import "fmt"

// Decide returns the step that follows a failure.
func Decide(s State, failure Kind) Step {
	switch {
	case failure == Ended:
		return Step{Action: GiveUp}
	case failure == Silent:
		return Step{Action: duringSilence(s)}
	case s.Sent == Nothing:
		return Step{Action: beforeResponse(s, failure)}
	case failure == Paused || s.Last == Unpause:
		return afterPause(s, failure)
	case failure == MethodFailed && s.Last == Relay:
		// This is a background job, because only its continuation is relayed before the resume method is known to have worked.
		return afterPause(s, failure)
	case failure == Drained || s.Last == Move:
		return Step{Action: duringDrain(s, failure)}
	case s.Last == Resume:
		return afterFailedResume(s, failure)
	}
	return afterBreak(s, failure)
}

// beforeResponse decides while the client has nothing, so that any engine can start afresh.
func beforeResponse(s State, failure Kind) Action {
	action := retry(s, failure)
	if action == GiveUp && s.Left.Fallback {
		return Fallback
	}
	return action
}

// maxErrors is how many engines may fail a request with a server error. The request may be the cause, and each may load the model for it.
const maxErrors = 3

// retry decides whether the request goes to an engine again.
func retry(s State, failure Kind) Action {
	switch {
	case failure == Full || failure == MayNotFit:
		return Requeue
	case s.Repeat == Never:
		return GiveUp
	case failure == Refused || failure == Unreachable:
		return Retry
	case failure == NoEngine && mayHaveRestarted(s):
		return RetryAfterBackoff
	case s.Repeat == IfNotSent:
		return GiveUp
	}

	// The request is safe to repeat, so what remains is whether another engine can do better.
	switch failure {
	case Broke, EngineError, Unsuited, Paused:
		return Retry
	case TooLong:
		if !s.OwnContext {
			return Retry
		}
	case Crashed:
		// After a second crash, the prompt itself may be the cause.
		if s.Errors.crashes <= 1 {
			return RetryInBudget
		}
	case ServerError:
		if s.Errors.all < maxErrors {
			return RetryInBudget
		}
	}
	return GiveUp
}

// mayHaveRestarted reports whether the only engine has failed without an error response. Its connection may have been reset.
func mayHaveRestarted(s State) bool {
	vanished := s.Cause == Unreachable || s.Cause == Broke || s.Cause == Crashed
	return vanished && s.Tried == 1 && !s.Retried
}

// afterBreak decides when the stream that the client reads has broken.
func afterBreak(s State, failure Kind) Step {
	onlyOtherModelIsReady := s.Left.Other && s.Left.Same != Now
	switch {
	case failure == BadOutput || failure == Untranslatable:
		// Another engine would generate the same output.
		return Step{Action: GiveUp}
	case failure == Overtaken:
		return Step{Action: Switch}
	case s.Sent == Finished:
		return Step{Action: Close}
	case s.Aggregated && failure == HiddenError:
		return Step{Action: StartOverUnstreamed}
	case s.Aggregated && onlyOtherModelIsReady:
		return Step{Action: StartOver}
	case s.MaxResumes == 0:
		return notResumed(s, "gateway.resume.attempts is 0")
	}

	// The client of an aggregated response has received nothing yet, so the next engine can regenerate whatever it cannot resume.
	// A streaming client already has a part, which may rule out resuming.
	if !s.Aggregated {
		switch s.Sent {
		case TooMuch:
			return notResumed(s, fmt.Sprintf("the response is longer than gateway.resume.max_bytes (%d)", s.MaxBytes))
		case HalfCall:
			return notResumed(s, "part of a tool call was already sent")
		}
	}

	switch {
	case s.Left.Same == None:
		return notResumed(s, "none is known to have the same model")
	case s.Breaks > s.MaxResumes:
		return notResumed(s, fmt.Sprintf("it was already resumed %d times", s.Breaks-1))
	}
	return Step{Action: Resume}
}

// afterFailedResume decides when an engine has not resumed the broken response. Usually the search for an engine goes on. It cannot
// go on for ever, because it fails with NoSlot when its time is over.
func afterFailedResume(s State, failure Kind) Step {
	switch failure {
	case BadOutput:
		return Step{Action: GiveUp}
	case CannotResume, NoEngine, NoSlot:
		return notResumed(s, "")
	case Rejected:
		if s.Left.Same == None {
			return notResumed(s, "")
		}
	}
	return Step{Action: Resume}
}

// afterPause decides when a response was paused, or an engine has not resumed it afterwards. A pause uses up no attempt.
func afterPause(s State, failure Kind) Step {
	switch failure {
	case Paused, Full, MethodFailed:
		return Step{Action: Unpause}
	case NoEngine, NoSlot:
		// Waiting in the queue has failed, but the search for an engine that follows a broken stream has not been tried yet.
		return Step{Action: Resume}
	}
	return afterFailedResume(s, failure)
}

// notResumed decides about a broken response that nobody resumes.
func notResumed(s State, why string) Step {
	if s.Aggregated && (s.Left.Other || s.Left.Fallback) {
		return Step{Action: StartOver}
	}
	return Step{Action: GiveUp, Why: why}
}

// duringSilence decides whether a second engine is asked. The silent one goes on in any case.
func duringSilence(s State) Action {
	switch {
	case s.Sent == Nothing && s.Repeat == Always:
		return Hedge
	case s.Sent == Nothing || s.Sent == TooMuch || s.MaxResumes == 0:
		return Relay
	case s.Sent == Finished:
		return Close
	case s.Sent == HalfCall && !s.Aggregated:
		// No engine can resume in the middle of a tool call.
		return Relay
	}
	return Hedge
}

// duringDrain decides whether a response moves off its drained node. That node still works, so no failure here is an error.
func duringDrain(s State, failure Kind) Action {
	canResume := s.Sent == Text && s.MaxResumes != 0 && failure != CannotResume
	if !canResume {
		return RelayToEnd
	}
	if failure == NoEngine || failure == NoSlot {
		return Relay
	}
	return Move
}
