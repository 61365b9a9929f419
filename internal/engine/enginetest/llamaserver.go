package enginetest

import "net/http"

const llamaVersion = "b11669-fake"

func (s *Server) llamaRoutes() {
	m := s.models.list()[0]
	length := min(s.cfg.Context, m.ContextLength)
	s.management("GET /health", health)
	s.management("GET /props", func(a *response) {
		a.json(map[string]any{
			"total_slots":                 s.cfg.Slots,
			"build_info":                  llamaVersion,
			"default_generation_settings": map[string]int{"n_ctx": length},
		})
	})
	s.management("GET /v1/models", func(a *response) {
		a.json(map[string]any{"object": "list", "data": []any{map[string]any{
			"id":       m.Name,
			"object":   "model",
			"owned_by": "llamacpp",
			"created":  m.modified.Unix(),
			"meta":     map[string]any{"n_ctx": length, "size": m.Size},
		}}})
	})
	s.inference("POST /v1/embeddings", func(a *response) {
		if !m.Embedding {
			a.fail(http.StatusNotImplemented, "This server does not support embeddings. Start it with `--embeddings`")
			return
		}
		s.embed(a)
	})
}
