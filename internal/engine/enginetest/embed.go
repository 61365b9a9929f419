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

// embed serves /api/embed and /v1/embeddings, whose requests have the same members.
func (s *Server) embed(a *response) {
	var req api.EmbedRequest
	if !a.decode(&req) {
		return
	}
	m, ok := a.model(req.Model)
	if !ok {
		return
	}
	texts, ok := req.Input.([]any)
	if !ok {
		texts = []any{req.Input}
	}
	if s.refusesToEmbed(a, m.Model, &req, texts) {
		return
	}
	all := strings.TrimSpace(fmt.Sprintln(texts...))
	s.finish(a, s.infer(a, m.Model, &request{
		GenerateRequest: api.GenerateRequest{KeepAlive: req.KeepAlive},
	}, all, func(_ *slot, took api.Metrics) error {
		if err := a.sleep(s.cfg.FirstToken); err != nil {
			return err
		}
		resp := api.EmbedResponse{
			Model:           req.Model,
			TotalDuration:   took.TotalDuration,
			LoadDuration:    took.LoadDuration,
			PromptEvalCount: took.PromptEvalCount,
		}
		for _, text := range texts {
			resp.Embeddings = append(resp.Embeddings, s.vector(m.Digest, text))
		}
		if a.form.v1 {
			return a.whole(openai.ToEmbeddingList(req.Model, resp, ""))
		}
		return a.whole(resp)
	}))
}

// vector returns what a model makes of a text: always the same.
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
