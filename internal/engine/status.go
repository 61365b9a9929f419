package engine

import (
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

// initialStatus returns the status before the first probe. It lists the models that the engine had when the node last stopped.
func (e *Engine) initialStatus() *Status {
	k := e.configuredKind
	status := &Status{
		Engine: cluster.Engine{
			Kind:      k.id,
			Abilities: &k.can,
			Folder:    e.Folder() != "",
			Routes:    presumedRoutes(k, e.deps.Held),
		},
		Models: append([]cluster.Model{}, e.deps.Held...),
		Loaded: []cluster.Loaded{},
	}

	if e.cfg.Command != "" {
		status.setCondition(cluster.EngineStarting, cluster.CauseStarting, "starting")
	} else {
		status.setCondition(cluster.EngineDown, cluster.CauseNotAsked, "not yet reached")
	}
	return status
}

// setCondition sets the engine's condition and the reason for it. It may only be called before the Status is published.
func (s *Status) setCondition(condition cluster.EngineCondition, cause cluster.Cause, why string) {
	s.Engine.Condition = condition
	s.Engine.Cause = cause
	s.Engine.Why = why
}

// setStatus replaces the previous status, and logs the change. If the status has changed in the meantime, the engine has responded to a
// client, so next is outdated and is dropped.
func (e *Engine) setStatus(previous, next *Status) {
	swapped := e.status.CompareAndSwap(previous, next)
	if !swapped {
		return
	}

	before := previous.Engine
	now := next.Engine
	conditionChanged := now.Condition != before.Condition || now.Why != before.Why
	programChanged := now.Called()+now.Version != before.Called()+before.Version
	if conditionChanged || programChanged {
		e.logStatus(now)
	}
	if now.LeftOut != "" && now.LeftOut != before.LeftOut {
		e.deps.Log.Warn("ignoring some of the engine's models", "where", e.Where(), "why", now.LeftOut)
	}
	e.deps.Changed()
}

// logStatus logs the engine's new condition, as a warning if the engine is down.
func (e *Engine) logStatus(now cluster.Engine) {
	log := e.deps.Log.Info
	if now.Condition == cluster.EngineDown {
		log = e.deps.Log.Warn
	}
	if now.Cause == cluster.CauseRefused {
		advice := e.mainOrAdded("pass its URL with --engine-url", "run `ollamamax engine remove "+e.deps.Name+"`")
		log("no " + now.Called() + " at " + e.Where() + ": start it, or " + advice)
		return
	}

	log("engine status changed",
		"where", e.Where(), "condition", now.Condition, "kind", now.Called(), "version", now.Version, "why", now.Why)
}

// statusAfterFailure returns the status after a failed probe, or nil if the status does not change.
func (e *Engine) statusAfterFailure(previous *Status, err error) *Status {
	// The models stay listed, so that clients are not told that a model does not exist.
	next := *previous
	next.setCondition(cluster.EngineDown, cluster.CauseOther, plaintext.Line(err.Error()))

	exitReason := e.exitReason.Load()
	switch {
	case errors.Is(err, errHangs):
		next.Engine.Condition = cluster.EngineSilent
		next.Engine.Cause = cluster.CauseHangs
	case e.isGone(err):
		next.Engine.Why = "cannot connect to " + e.Where() + ": its machine may be off, asleep or behind a firewall"
	case timedOut(err):
		mayOnlyBeSlow := previous.Engine.Condition == cluster.EngineStarting || e.silentFor() < silentAfter
		if mayOnlyBeSlow {
			return nil
		}
		next.setCondition(cluster.EngineSilent, cluster.CauseOther, "it is not responding: it may be overloaded or stuck")
	case errors.Is(err, errLoading):
		next.Engine.Condition = cluster.EngineStarting
	case e.cfg.Command != "" && neverSent(err):
		// The supervised process is not running, or not listening yet.
		if exitReason == nil {
			next.setCondition(cluster.EngineStarting, cluster.CauseStarting, "starting")
		} else {
			next.setCondition(cluster.EngineStarting, cluster.CauseOther, "starting again: "+*exitReason)
		}
	case socket.Refused(err):
		next.Engine.Cause = cluster.CauseRefused
	case errors.Is(err, ErrKeyRefused):
		next.Engine.Cause = cluster.CauseKeyRefused
	case isErrorResponse(err):
		next.Engine.Cause = cluster.CauseErrorResponse
	}

	// A different server may come up at this address.
	if next.Engine.Condition != cluster.EngineSilent {
		e.resetProbeState()
	}
	if dir := e.Folder(); dir != "" {
		isDeleted := func(m cluster.Model) bool { return !hasModel(dir, m.Name) }
		next.Models = slices.DeleteFunc(slices.Clone(next.Models), isDeleted)
	}

	unchanged := reflect.DeepEqual(next.Engine, previous.Engine) && len(next.Models) == len(previous.Models)
	if unchanged {
		return nil
	}
	return &next
}

// isGone reports whether a probe's error shows that the machine of an added engine is off or unreachable. Such a machine does not even
// refuse a connection. A busy server that handles one request at a time may look the same, so the engine must also be idle.
func (e *Engine) isGone(err error) bool {
	addedOnOtherMachine := e.deps.Name != "" && e.onOtherMachine()
	dialTimedOut := neverSent(err) && timedOut(err)
	if !addedOnOtherMachine || !dialTimedOut {
		return false
	}
	return e.Idle() && e.silentFor() >= goneAfter
}

// silentFor returns the time since the engine last sent something.
func (e *Engine) silentFor() time.Duration {
	return time.Since(e.created) - time.Duration(e.lastHeardAt.Load())
}

// noteResponse records that the engine has sent something. A silent engine becomes ready again.
func (e *Engine) noteResponse() {
	e.lastHeardAt.Store(int64(time.Since(e.created)))
	previous := e.Status()
	if previous.Engine.Condition == cluster.EngineSilent && !e.Hangs() {
		next := *previous
		next.setCondition(cluster.EngineReady, "", "")
		e.setStatus(previous, &next)
	}
}
