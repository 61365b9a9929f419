package engine

import (
	"context"
	"errors"
	"fmt"
)

// probeDefaults is like probe, but also tries the alternate default URL. An engine has one if the configuration names no URL and its
// default port has changed between versions. The address at which it first responds is kept, because a server that starts at the other
// one later is another engine.
func (e *Engine) probeDefaults(ctx context.Context, full bool) (*Status, error) {
	responds := func(err error) bool { return err == nil || errors.Is(err, errLoading) }
	next, err := e.probe(ctx, full)
	alternate := e.alternateURL
	if alternate == nil || responds(err) {
		e.alternateURL = nil
		return next, err
	}

	original := e.baseURL.Swap(alternate)
	e.resetProbeState()
	next, alternateErr := e.probe(ctx, true)
	if responds(alternateErr) {
		e.alternateURL = nil
		e.atAlternateURL.Store(true)
		return next, alternateErr
	}

	e.baseURL.Store(original)
	e.resetProbeState()
	return nil, fmt.Errorf("%w (also tried %s)", err, alternate)
}

// MoveTo sends all further requests to another port of the same host, given as HOST:PORT, at which the engine has restarted.
func (e *Engine) MoveTo(address string) {
	base := *e.baseURL.Load()
	base.Host = address
	e.baseURL.Store(&base)
	e.atAlternateURL.Store(true)

	e.noteRestart()
	e.deps.Changed()
}
