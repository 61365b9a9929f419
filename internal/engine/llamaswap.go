package engine

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// llamaSwapKind is llama-swap, a proxy that starts a server for the model that a request names. Its routes cannot be detected: it answers
// 404 to an empty request, and a request that names a model would load it. It does not report its concurrency limit, and answers 429
// beyond it.
var llamaSwapKind = &kind{
	id:        cluster.OpenAI,
	product:   "llama-swap",
	usualURL:  "http://127.0.0.1:8080",
	reuse:     reuseAll,
	can:       cluster.Abilities{Continues: cluster.ByRepeating, Profile: llamaSwapProfile},
	recognize: byOwner("llama-swap"),
	routes: []string{
		dialect.ChatCompletionsRoute, dialect.CompletionsRoute, dialect.EmbeddingsRoute, dialect.ResponsesRoute, dialect.MessagesRoute,
		dialect.TranscriptionsRoute, dialect.SpeechRoute,
		"/v1/images/generations", "/v1/images/edits", "/v1/rerank", "/rerank", "/infill", "/v1/messages/count_tokens",
	},
}
