package control

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// talkativeFailover names a model that ann's key does not allow.
type talkativeFailover struct{}

func (talkativeFailover) Lacking() []string   { return []string{hidden} }
func (talkativeFailover) Offer() api.Failover { return filled[api.Failover](hidden) }

func (f talkativeFailover) Accept(context.Context, map[string]cluster.NodeID) (api.Failover, error) {
	return f.Offer(), nil
}
