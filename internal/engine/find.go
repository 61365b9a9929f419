package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

// Find probes cfg.URL once, as a node does for an added engine. It starts no work there, and loads no model. All fields of deps are
// optional. A server that is still loading its model gives a Status with EngineStarting, and may have no Kind yet.
//
// The errors are meant for the user, and contain no secrets. They may wrap ErrNotListening, ErrKeyRefused, ErrNoEngine or ErrOllamaMax.
func Find(ctx context.Context, cfg Config, deps Deps) (*Status, error) {
	if cfg.URL == "" {
		return nil, fmt.Errorf("specify the engine's URL, such as %s", DefaultURL)
	}
	deps.Name, deps.Log, deps.Changed = cmp.Or(deps.Name, "new"), slog.New(slog.DiscardHandler), func() {}
	e, err := New(cfg, deps)
	if err != nil {
		return nil, err
	}
	defer e.closeIdle()
	status, err := e.probe(ctx, true)
	switch {
	case errors.Is(err, errLoading):
		status = &Status{Engine: e.kind().ready()}
		status.Engine.Condition, status.Engine.Cause, status.Engine.Why = cluster.EngineStarting, cluster.CauseOther, errLoading.Error()
	case socket.Refused(err):
		return nil, wrongResponse(ErrNotListening, "nothing is listening at %s: start the engine, or check the URL", e.Where())
	case timedOut(err):
		return nil, fmt.Errorf("%s did not respond in time: check the URL and the firewall", e.Where())
	case err != nil:
		return nil, err
	}
	return status, nil
}

// Found is an engine that FindAt has found.
type Found struct {
	URL    string
	Status *Status // nil if the engine requires an API key
}

// UsualURLs returns the addresses on this machine at which engines listen by default.
func UsualURLs() []string {
	var urls []string
	for _, k := range kinds {
		urls = append(urls, k.usualURL, k.newerURL)
	}
	urls = slices.DeleteFunc(urls, func(address string) bool { return address == "" })
	slices.Sort(urls)
	return slices.Compact(urls)
}

// FindAt returns the engines at these addresses, in their order. It leaves out OllamaMax nodes and other servers, and takes 3 s at most.
func FindAt(ctx context.Context, urls []string) []Found {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	found := make([]Found, len(urls))
	var all sync.WaitGroup
	for i, address := range urls {
		all.Go(func() {
			status, err := Find(ctx, Config{URL: address}, Deps{})
			var wrong *probeError
			if err == nil || (errors.As(err, &wrong) && wrong.cause == ErrKeyRefused && wrong.api) {
				found[i] = Found{address, status}
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(found, func(f Found) bool { return f.URL == "" })
}
