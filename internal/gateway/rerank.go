package gateway

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// An Ollama's own node emulates the routes for reranking (local/rerank.go). The entry node only refuses what must fail there, and splits
// large requests.

// isEmulated reports whether the request's route is emulated by the nodes of all engines that may serve it.
func (req *request) isEmulated(v *cluster.View) bool {
	if !dialect.Reranks(req.Path) {
		return false
	}

	holders := v.Holders(req.Key())
	emulates := func(r cluster.Replica) bool { return r.Engine.Emulates(req.Path) }
	hasOwn := func(r cluster.Replica) bool { return r.Engine.HasOwn(req.Path) }
	return slices.ContainsFunc(holders, emulates) && !slices.ContainsFunc(holders, hasOwn)
}

// mustBeRerankable returns an error that a node would return too, so that the request need not wait for a slot to learn it.
func (g *Gateway) mustBeRerankable(req *request) error {
	v := g.deps.View()
	if !req.isEmulated(v) {
		return nil
	}
	// A huge list is refused without reading the body again.
	if req.fields.Prompt.Documents > rerank.MaxDocuments {
		return badRequest(rerank.ErrTooManyDocuments.Error())
	}
	if _, err := rerank.Read(req.Path, req.text); err != nil {
		return badRequest(err.Error())
	}

	// A model without a Blob may not have been described yet.
	mayRerank := func(r cluster.Replica) bool { return r.Model.Reranker != "" || r.Model.Blob == "" }
	if !slices.ContainsFunc(v.Holders(req.Key()), mayRerank) {
		return badRequest(fmt.Sprintf("model '%s' cannot rerank, because %v", req.Model, rerank.NoReranker))
	}
	return nil
}

// rerankerInfo names the model that a request without one is reranked with. Clients of Text Embeddings Inference ask for that first.
func (g *Gateway) rerankerInfo(x *exchange) {
	// Some programs tell the kind of a server by this route, so Ollama's port must not have it.
	caller := cluster.CallerOf(x.ctx)
	if caller.OnOllamaPort {
		g.forwardUnknown(x)
		return
	}

	d := newDraft(x)
	d.Path = dialect.TextsRerankRoute
	name, err := impliedModel(g.viewOf(x.ctx), d.done(), caller)
	if err != nil {
		g.fail(x, err)
		return
	}
	x.respond(http.StatusOK, "application/json", rerank.Info(name))
}

// maxQueryBytes is about the longest query that a reranker reads, which is 2,048 tokens.
const maxQueryBytes = 2048 * dialect.BytesPerToken

// countPairs corrects the estimated cost of a request for scores, which counts if its client leaves. The body has the query once, but the
// model reads it with each document.
func (g *Gateway) countPairs(x *exchange, req *request) {
	size := req.fields.Prompt
	if size.Documents == 0 || !req.Infers {
		return
	}

	pairs := int64(size.Documents)
	bytes := int64(req.PromptBytes) + (pairs-1)*int64(min(size.QueryBytes, maxQueryBytes))
	if slices.ContainsFunc(g.deps.View().Holders(req.Key()), isQwenReranker) {
		bytes += pairs * int64(rerank.QwenPromptBytes)
	}
	x.spent.bytes.Store(bytes)
}

func isQwenReranker(r cluster.Replica) bool {
	isHeadless := rerank.Method(r.Model.Reranker) == rerank.ByLogprobs
	return isHeadless || gjson.GetBytes(r.Model.Tags, "details.family").Str == "qwen3"
}

// rerankedTokens returns the count in a response's headers, or 0.
func rerankedTokens(header http.Header) int {
	tokens, _ := strconv.ParseInt(header.Get(rerank.TokensHeader), 10, 32)
	return max(int(tokens), 0)
}

// documents are the texts of a batch that is reranked. The scores stay in memory, because they are sorted in the end.
type documents struct {
	id     string
	asked  *rerank.Request
	ends   []int // the bytes of the pairs up to each document
	scores rerank.Scores
}

// readDocuments returns nil for a request that cannot be split.
func readDocuments(x *exchange, req *request) splittable {
	asked, err := rerank.Read(req.Path, req.text)
	if err != nil || len(asked.Documents) < 2 {
		return nil
	}

	d := &documents{id: x.id, asked: asked, ends: []int{0}, scores: rerank.Scores{Values: make([]float64, len(asked.Documents))}}
	for i, document := range asked.Documents {
		d.ends = append(d.ends, d.ends[i]+len(asked.Query)+len(document))
	}
	return d
}

func (d *documents) Len() int                  { return len(d.asked.Documents) }
func (d *documents) Bytes(from, to int) int    { return d.ends[to] - d.ends[from] }
func (d *documents) Piece(from, to int) []byte { return d.asked.Part(from, to) }
func (d *documents) Tokens() int               { return d.scores.Tokens }

func (d *documents) ReadPiece(text []byte, from, to int) (vectors []byte, add func(), err error) {
	scores, err := rerank.ReadScores(text, to-from)
	return nil, func() {
		copy(d.scores.Values[from:to], scores.Values)
		d.scores.Tokens += scores.Tokens
		d.scores.Model = scores.Model
	}, err
}

func (d *documents) Around(time.Duration) (before, after []byte) {
	return d.asked.Response(d.id, d.scores), nil
}
