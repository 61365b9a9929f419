package engine

import (
	"context"
	"errors"
	"fmt"
)

// probeDefaults is probe for an engine that may have two default addresses, because the settings name none and its port has changed
// between versions. The address at which it first responds stays: a server that starts at the other one later is another engine.
func (e *Engine) probeDefaults(ctx context.Context, full bool) (*Status, error) {
	responds := func(err error) bool { return err == nil || errors.Is(err, errLoading) }
	next, err := e.probe(ctx, full)
	other := e.otherDefault
	if other == nil || responds(err) {
		e.otherDefault = nil
		return next, err
	}
	first := e.base.Swap(other)
	e.forget()
	next, otherErr := e.probe(ctx, true)
	if responds(otherErr) {
		e.otherDefault = nil
		e.atOther.Store(true)
		return next, otherErr
	}
	e.base.Store(first)
	e.forget()
	return nil, fmt.Errorf("%w (also tried %s)", err, other)
}
