package gateway

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// The node of an engine may have the cache of a long prompt in a file. The asked gateway tells it whose prompt it is, and its digests. So
// a translation and the rest of a broken answer find the same file as the client's own request.

// Prompts saves and restores the caches of long prompts. See promptcache.Keeper.
type Prompts interface {
	// Saved returns the ways in which engines can get the beginning of a prompt from a file.
	Saved(*cluster.Turn) []cluster.Saved
	// Around sends a long prompt to an engine of this node, and says what it has restored before.
	Around(context.Context, cluster.Target, cluster.Sending) (*http.Response, *cluster.Restored, error)
	// MakeWay comes before a request that has an engine of this node load or unload a model.
	MakeWay(ctx context.Context, engine, model string, unloads bool)
	// Enter comes before a prompt for such an engine, and leave after its response. leave may be called twice.
	Enter(ctx context.Context, engine, model string, turn *cluster.Turn) (leave func())
	// EnterBeside is Enter for a request that must not take turns with the others for its model.
	EnterBeside(ctx context.Context, engine, model string, turn *cluster.Turn) (leave func())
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

// makeWay lets an own engine save its conversations before a request loads or unloads a model, or takes their slot.
func (g *Gateway) makeWay(ctx context.Context, req *request, a *attempt) {
	to := a.target
	if to.Node.PromptCache == nil || !req.route.infers() || g.deps.Prompts == nil || to.Node.ID != g.deps.View().Self {
		return
	}
	held, _ := to.Model(req.Key())
	_, loaded := to.LoadedModel(req.Key())
	_, generates := dialect.FormOf(req.Path)
	switch {
	case req.isUnload():
		g.deps.Prompts.MakeWay(ctx, to.ID().Name, req.Key(), true)
	case cluster.CloudModel(req.Key()), held.RemoteHost() != "", held.Spread != "": // it runs elsewhere
	case req.Loads && !loaded, req.has(dialect.NoKeepAlive):
		a.leave = g.deps.Prompts.EnterBeside(ctx, to.ID().Name, req.Key(), req.turn)
	case !req.Loads && (generates || req.embeds()):
		a.leave = g.deps.Prompts.Enter(ctx, to.ID().Name, req.Key(), req.turn)
	case !loaded:
		g.deps.Prompts.MakeWay(ctx, to.ID().Name, req.Key(), false)
	}
}

// sendTurn is send for a request that may have a long prompt. It notes what the engine has restored.
func (g *Gateway) sendTurn(x *exchange, req *request, to cluster.Target, out *http.Request, o *cluster.Outcome) (*http.Response, error) {
	if req.turn == nil || to.Node.PromptCache == nil || to.IsReserve() || g.deps.Prompts == nil {
		return g.send(to, out)
	}
	var resp *http.Response
	var restored *cluster.Restored
	var err error
	if to.Node.ID == g.deps.View().Self {
		resp, restored, err = g.deps.Prompts.Around(out.Context(), to, g.sending(x, req, to, out))
	} else {
		out.Header[turnHeader] = []string{turnText(req.turn)}
		if resp, err = g.send(to, out); err == nil {
			restored = readRestored(resp.Header.Get(restoredHeader))
		}
	}
	if restored != nil {
		o.Restored = restored
		x.progress.restored.Store(restored)
		if x.local {
			x.w.Header().Set(restoredHeader, fmt.Sprintf(restoredForm, restored.Tokens, restored.From, restored.Took, restored.Saved))
		}
	}
	return resp, err
}

func (g *Gateway) sending(x *exchange, req *request, to cluster.Target, out *http.Request) cluster.Sending {
	return cluster.Sending{
		Turn: req.turn, Options: req.Runner ^ uint64(req.NumCtx),
		Prompt: func() (*http.Response, error) { return g.send(to, out) },
		Load: func() error {
			if !to.Engine.Can().Stores { // it takes no such request
				return nil
			}
			status, text, err := g.askEngine(out.Context(), x, to, req.loading(req.keptFields()...).done(), maxRefusal)
			if err == nil && status != http.StatusOK {
				err = fmt.Errorf("status %d: %.200q", status, text)
			}
			return err
		},
	}
}

// keptFields names the field with which the load keeps the model for the prompt, even if OLLAMA_KEEP_ALIVE is 0.
func (req *request) keptFields() []string {
	if req.has(dialect.NoKeepAlive) {
		return nil
	}
	return []string{"keep_alive"}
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
		t.Prefix = append(t.Prefix, cluster.Prefix{Digest: binary.BigEndian.Uint64(pieces), Bytes: int(end &^ insideBit), Inside: end&insideBit != 0})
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
