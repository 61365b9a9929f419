package engine

import (
	"cmp"
	"context"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// sgLangKind has /api/tags and /api/chat too, but only with a few of Ollama's fields, so they are not used. Never ask for its /health:
// that generates a token.
var sgLangKind = &kind{
	id: cluster.OpenAI, product: "SGLang", usualURL: "http://127.0.0.1:30000", reuse: reuseAll,
	can:       cluster.Abilities{Continues: cluster.ByFlag, Profile: sgLangProfile},
	recognize: byOwner("sglang"),
	describe:  (*Engine).describeSGLang,
}

// describeSGLang ignores errors, because prompts work without these routes.
func (e *Engine) describeSGLang(ctx context.Context, s *Status) error {
	prefix := "/"
	server, err := e.getOptional(ctx, "/server_info")
	if err == nil && !server.Exists() {
		prefix = "/get_" // in older versions
		server, _ = e.getOptional(ctx, "/get_server_info")
	}
	s.Engine.Version = server.Get("version").Str
	for _, ofOneReplica := range server.Get("internal_states.#.effective_max_running_requests_per_dp").Array() {
		s.Slots += boundedSlots(int(ofOneReplica.Int()))
	}
	s.Slots = cmp.Or(s.Slots, int(server.Get("max_running_requests").Int()))
	model, _ := e.getOptional(ctx, prefix+"model_info")
	for i := range s.Models { // the model and its adapters
		m := &s.Models[i]
		m.Thinks, m.Tools = server.Get("reasoning_parser").Str != "", server.Get("tool_call_parser").Str != ""
		m.Vision, m.Embeds = model.Get("has_image_understanding").Bool(), model.Get("is_generation").Raw == "false"
	}
	return nil
}
