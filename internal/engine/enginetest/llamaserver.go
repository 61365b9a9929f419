package enginetest

import "net/http"

const llamaVersion = "b11669-fake"

// llamaRoutes adds the routes of a llama-server, which serves only the first model.
func (s *Server) llamaRoutes() {
	m := s.models.list()[0]
	length, _ := s.contextLength(m.Model, &request{})

	s.management("GET /health", health)
	s.management("GET /props", func(ex *exchange) {
		ex.sendJSON(map[string]any{
			"total_slots":                 max(s.cfg.Slots, 1),
			"build_info":                  llamaVersion,
			"default_generation_settings": map[string]int{"n_ctx": length},
		})
	})
	s.management("GET /v1/models", func(ex *exchange) {
		entry := map[string]any{
			"id":       m.Name,
			"object":   "model",
			"owned_by": "llamacpp",
			"created":  m.modified.Unix(),
			"meta":     map[string]any{"n_ctx": length, "size": m.Size},
		}
		ex.sendJSON(map[string]any{"object": "list", "data": []any{entry}})
	})

	s.inference("POST /v1/embeddings", func(ex *exchange) {
		if !m.Embedding {
			ex.fail(http.StatusNotImplemented, "This server does not support embeddings. Start it with `--embeddings`")
			return
		}
		s.embed(ex)
	})
}
