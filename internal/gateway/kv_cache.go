package gateway

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// The node of an engine may have the KV cache of a long prompt in a file. The entry node sends it a cluster.Turn, which has the prompt's
// owner and the digests of its prefixes. So a translated request and a resumed response find the same file as the client's own request.

// Prompts finds the saved KV caches of long prompts. See promptcache.Keeper.
type Prompts interface {
	// Saved returns the ways in which engines can get the beginning of a prompt from a file.
	Saved(*cluster.Turn) []cluster.Saved
}

const (
	// turnHeader carries a cluster.Turn to the engine's node, and restoredHeader a cluster.Restored back.
	turnHeader     = "X-Ollamamax-Turn"
	restoredHeader = "X-Ollamamax-Restored"

	turnFormat     = "%+q %+q %d %s"
	restoredFormat = "%d %+q %d %d"

	// In turnHeader, each prefix takes 8 bytes for its digest and 4 for its length. The length has insideBit set if the prefix ends inside
	// a message.
	digestSize = 8
	prefixSize = digestSize + 4
	insideBit  = 1 << 31

	// maxTurnBytes bounds the length of the prompt that turnHeader may claim.
	maxTurnBytes = 1 << 30
)

// findSavedCaches notes which files have the beginning of a client's prompt.
func (g *Gateway) findSavedCaches(x *exchange, d *draft) {
	mayBeSaved := d.PromptBytes >= cluster.LeastSaved && len(d.Prefix) > 0 && d.Images == 0
	if g.deps.Prompts == nil || !mayBeSaved {
		return
	}

	if _, generates := dialect.FormOf(d.Path); generates {
		d.turn = &cluster.Turn{Owner: cluster.CallerOf(x.r.Context()).Key, Model: d.Key(), Bytes: d.PromptBytes, Prefix: d.Prefix}
		d.Saved = g.deps.Prompts.Saved(d.turn)
	}
}

// noteRestored records the KV cache that the engine's node has restored, unless r is nil. If the request came from another node, it
// informs that node too.
func (x *exchange) noteRestored(r *cluster.Restored) {
	if r == nil {
		return
	}
	x.progress.restored.Store(r)
	if x.isFromPeer {
		x.w.Header().Set(restoredHeader, fmt.Sprintf(restoredFormat, r.Tokens, r.From, r.Took, r.Saved))
	}
}

// turnText returns the value of turnHeader.
func turnText(t *cluster.Turn) string {
	prefixes := make([]byte, 0, prefixSize*len(t.Prefix))
	for _, prefix := range t.Prefix {
		length := uint32(prefix.Bytes) &^ insideBit
		if prefix.Inside {
			length |= insideBit
		}
		prefixes = binary.BigEndian.AppendUint64(prefixes, prefix.Digest)
		prefixes = binary.BigEndian.AppendUint32(prefixes, length)
	}
	return fmt.Sprintf(turnFormat, t.Owner, t.Model, t.Bytes, base64.StdEncoding.EncodeToString(prefixes))
}

// readTurn parses the value of turnHeader. It returns nil if that is empty or invalid.
func readTurn(text string) *cluster.Turn {
	if text == "" {
		return nil
	}

	var t cluster.Turn
	var encoded string
	_, err := fmt.Sscanf(text, "%q %q %d %s", &t.Owner, &t.Model, &t.Bytes, &encoded)
	if err != nil || t.Bytes < cluster.LeastSaved || t.Bytes >= maxTurnBytes {
		return nil
	}

	// If the encoding has a mistake, the prefixes before it are still right.
	prefixes, _ := base64.StdEncoding.DecodeString(encoded)
	if len(prefixes) < prefixSize || len(prefixes) > prefixSize*maxSegments {
		return nil
	}

	for ; len(prefixes) >= prefixSize; prefixes = prefixes[prefixSize:] {
		length := binary.BigEndian.Uint32(prefixes[digestSize:])
		t.Prefix = append(t.Prefix, cluster.Prefix{
			Digest: binary.BigEndian.Uint64(prefixes),
			Bytes:  int(length &^ insideBit),
			Inside: length&insideBit != 0,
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

	const maxNameLength = 100
	r.From = sanitize(r.From, maxNameLength)
	r.Took = time.Duration(took)
	r.Saved = time.Duration(saved)
	return &r
}
