package node

import (
	"errors"
	"testing"

	"github.com/ollamamax/ollamamax/internal/fault/health"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// The text becomes the reason on a dead node's page.
func TestAFailedDialIsExplainedInPlainWords(t *testing.T) {
	const peer = "12D3KooWPeer"
	raw := errors.New("failed to dial " + peer + ": all dials failed")
	for want, dial := range map[string]*mesh.DialError{
		"it cannot be reached over the network": {Peer: peer, Err: raw},
		health.ErrRefused.Error():               {Peer: peer, Err: raw, Refused: true},
	} {
		if got := classifyDialError(dial); got.Error() != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
