package gateway

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// The node of an engine may have the KV cache of a long prompt in a file. The entry node tells it who owns the prompt, and the prompt's
// digests. So a translated request and a resumed response find the same file as the client's own request.

// Prompts finds the saved KV caches of long prompts. See promptcache.Keeper.
type Prompts interface {
	// Saved returns the ways in which engines can get the beginning of a prompt from a file.
	Saved(*cluster.Turn) []cluster.Saved
}

const (
	// turnHeader carries a cluster.Turn to the engine's node, and restoredHeader a cluster.Restored back. Older nodes ignore them.
	turnHeader     = "X-Ollamamax-Turn"
	restoredHeader = "X-Ollamamax-Restored"

	turnForm     = "%+q %+q %d %s"
	restoredForm = "%d %+q %d %d"
	// A piece of a prompt has 8 bytes for its digest, and 4 for its end with insideBit.
	pieceSize, insideBit = 12, 1 << 31
)

// findSaved notes which files have the beginning of a client's prompt.
func (g *Gateway) findSaved(x *exchange, d *draft) {
	if g.deps.Prompts == nil || d.PromptBytes < cluster.LeastSaved || len(d.Prefix) == 0 || d.Images > 0 {
		return
	}
	if _, generates := dialect.FormOf(d.Path); generates {
		d.turn = &cluster.Turn{Owner: cluster.CallerOf(x.r.Context()).Key, Model: d.Key(), Bytes: d.PromptBytes, Prefix: d.Prefix}
		d.Saved = g.deps.Prompts.Saved(d.turn)
	}
}

// noteRestored records what the engine's node has restored, or nil. A node that serves another gateway passes it on.
func (x *exchange) noteRestored(r *cluster.Restored) {
	if r == nil {
		return
	}
	x.progress.restored.Store(r)
	if x.local {
		x.w.Header().Set(restoredHeader, fmt.Sprintf(restoredForm, r.Tokens, r.From, r.Took, r.Saved))
	}
}

func turnText(t *cluster.Turn) string {
	pieces := make([]byte, 0, pieceSize*len(t.Prefix))
	for _, piece := range t.Prefix {
		end := uint32(piece.Bytes) &^ insideBit
		if piece.Inside {
			end |= insideBit
		}
		pieces = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(pieces, piece.Digest), end)
	}
	return fmt.Sprintf(turnForm, t.Owner, t.Model, t.Bytes, base64.StdEncoding.EncodeToString(pieces))
}

// readTurn undoes turnText. It returns nil for any other text.
func readTurn(text string) *cluster.Turn {
	if text == "" {
		return nil
	}
	var t cluster.Turn
	var encoded string
	_, err := fmt.Sscanf(text, "%q %q %d %s", &t.Owner, &t.Model, &t.Bytes, &encoded)
	pieces, _ := base64.StdEncoding.DecodeString(encoded) // the pieces before a mistake are right
	if err != nil || t.Bytes < cluster.LeastSaved || t.Bytes >= 1<<30 || len(pieces) < pieceSize || len(pieces) > pieceSize*maxPieces {
		return nil
	}
	for ; len(pieces) >= pieceSize; pieces = pieces[pieceSize:] {
		end := binary.BigEndian.Uint32(pieces[8:])
		t.Prefix = append(t.Prefix, cluster.Prefix{
			Digest: binary.BigEndian.Uint64(pieces), Bytes: int(end &^ insideBit), Inside: end&insideBit != 0,
		})
	}
	return &t
}

// readRestored reads restoredHeader. It returns nil if there is none.
func readRestored(text string) *cluster.Restored {
	if text == "" {
		return nil
	}
	var r cluster.Restored
	var took, saved int64
	if _, err := fmt.Sscanf(text, "%d %q %d %d", &r.Tokens, &r.From, &took, &saved); err != nil {
		return nil
	}
	r.From, r.Took, r.Saved = shown(r.From, 100), time.Duration(took), time.Duration(saved)
	return &r
}
