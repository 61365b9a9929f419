package enginetest

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"
)

// embeddingLength is the number of dimensions of every embedding.
const embeddingLength = 64

// embed serves /api/embed and /v1/embeddings, whose requests have the same fields.
func (s *Server) embed(ex *exchange) {
	var req api.EmbedRequest
	if !ex.decode(&req) {
		return
	}
	m, ok := ex.findModel(req.Model)
	if !ok {
		return
	}

	texts, ok := req.Input.([]any)
	if !ok {
		texts = []any{req.Input}
	}
	fit := func(context int) (string, error) {
		return strings.TrimSpace(fmt.Sprintln(texts...)), s.checkEmbedding(m.Model, &req, texts, context)
	}

	inference := &request{KeepAlive: req.KeepAlive}
	err := s.infer(ex, m.Model, inference, fit, func(_ *slot, metrics api.Metrics) error {
		if err := ex.sleep(s.cfg.FirstToken); err != nil {
			return err
		}

		resp := api.EmbedResponse{
			Model:           req.Model,
			TotalDuration:   metrics.TotalDuration,
			LoadDuration:    metrics.LoadDuration,
			PromptEvalCount: metrics.PromptEvalCount,
		}
		for _, text := range texts {
			resp.Embeddings = append(resp.Embeddings, s.vector(m.Digest, text))
		}

		if ex.format.v1 {
			return ex.sendWhole(openai.ToEmbeddingList(req.Model, resp, ""))
		}
		return ex.sendWhole(resp)
	})
	s.finish(ex, err)
}

// vector returns the embedding of a text. It depends only on the text, the model's digest and Config.Seed.
func (s *Server) vector(digest string, text any) []float32 {
	var h textHash
	h.add(fmt.Sprint(s.cfg.Seed, digest, text))
	random := rand.New(rand.NewPCG(uint64(h), 0))

	v := make([]float32, embeddingLength)
	for i := range v {
		v[i] = 2*random.Float32() - 1
	}
	return v
}
