package engine

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// openAIKind is any other server with OpenAI's routes.
var openAIKind = &kind{
	id: cluster.OpenAI, name: "OpenAI-compatible server",
	can:   cluster.Abilities{Continues: cluster.ByRepeating},
	probe: (*Engine).probeOpenAI,
}

func (e *Engine) probeOpenAI(ctx context.Context, full bool) (*Status, error) {
	if !full && e.lastAnswers.listed != nil {
		return nil, nil // the server may belong to somebody else, so do not ask every second
	}
	return e.probeV1(ctx)
}
