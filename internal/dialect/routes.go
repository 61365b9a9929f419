package dialect

// This file says what each route of an engine does. Other code asks RouteAt, and names routes only for a special case.

// The paths that other code names. Some are patterns of http.ServeMux.
const (
	GenerateRoute        = "/api/generate"
	ChatRoute            = "/api/chat"
	ChatCompletionsRoute = "/v1/chat/completions"
	CompletionsRoute     = "/v1/completions"
	ResponsesRoute       = "/v1/responses"
	MessagesRoute        = "/v1/messages"

	EmbedRoute         = "/api/embed"
	OldEmbeddingsRoute = "/api/embeddings" // one text at a time
	EmbeddingsRoute    = "/v1/embeddings"

	CompactRoute        = "/v1/responses/compact"
	CountTokensRoute    = "/v1/messages/count_tokens"
	SystemOneRoute      = "/v1/systemone"
	TranscriptionsRoute = "/v1/audio/transcriptions"
	SpeechRoute         = "/v1/audio/speech"
	OllamaRerankRoute   = "/api/rerank" // as it was proposed for Ollama
	TextsRerankRoute    = "/rerank"     // as Text Embeddings Inference has it
	RerankerInfoRoute   = "/info"       // the same server's description of its one model

	VersionRoute = "/api/version"
	PsRoute      = "/api/ps"
	ShowRoute    = "/api/show"
	ModelsRoute  = "/v1/models"
	ModelRoute   = "/v1/models/{model}"

	PullRoute   = "/api/pull"
	PushRoute   = "/api/push"
	CreateRoute = "/api/create"
	BlobRoute   = "/api/blobs/{digest}"
	CopyRoute   = "/api/copy"
	DeleteRoute = "/api/delete"
)

// Route is a row of the table of routes.
type Route struct {
	Path    string
	Effect  Effect
	Probing Probing
	Traits  RouteTrait
}

// Effect is what a route has an engine do.
type Effect uint8

// The effects.
const (
	Reads         Effect = iota // it has none of the other effects
	Inspects                    // it consults the model that the body names, and takes no slot
	Infers                      // the model works on the request, which takes a slot and may load the model
	ChangesEngine               // it changes models or the account: it is never sent twice, and the engine's lists are read again afterwards
	Searches                    // it uses Ollama's web search, which concerns no model but counts against the caller's limits
)

// Probing says which engines a node tests for a route.
type Probing uint8

// The kinds of probing.
const (
	NeverProbed        Probing = iota // it is one of Ollama's own routes, or one that only lists models
	ProbedUnlessOllama                // it is a standard route of OpenAI or Anthropic, which Ollama is known to have
	AlwaysProbed                      // it is an extra route that only some engines have, so even Ollama is tested
)

// RouteTrait is something that only some routes do.
type RouteTrait uint16

// The traits of routes.
const (
	Streams      RouteTrait = 1 << iota // the response is a stream unless the body has "stream": false
	KeepAlive                           // Ollama, or the node that emulates the route, reads the field keep_alive
	OldName                             // the field "name", which older clients send, stands for "model"
	Multipart                           // the body is a form, not JSON
	OptionalBody                        // the body may be empty
	Embedding                           // the response has embeddings, in a format that can be translated
	Reranking                           // it scores documents; an Ollama's node emulates it
	Exact                               // users store the results or compare them, so only an identical model may respond
	Completes                           // the model generates text, and the response has the format of llama-server's own API
	Usual                               // nearly every engine has it, so in doubt one is taken to have it
	NoFallback                          // fallback providers are not taken to have it

	// WritesModels marks the requests of `ollama pull`, `create`, `cp` and `rm`, which models.manual restricts. Unlike the effect
	// ChangesEngine, it includes the upload of a blob, and leaves out a push and the account.
	WritesModels
	// MakesModel marks those of `ollama create` and `cp` among them. They build on the engine's files, so deletions wait for them.
	MakesModel

	// ReadsManifests marks the short requests for which Ollama lists its folders of manifests, and PrunesManifests those for which it
	// removes the empty ones. On Windows, they must not overlap.
	ReadsManifests
	PrunesManifests
)

// routes is the table of routes. Engines are probed in its order, so the usual routes come first.
var routes = []Route{
	{GenerateRoute, Infers, NeverProbed, Streams | KeepAlive},
	{ChatRoute, Infers, NeverProbed, Streams | KeepAlive},
	{EmbedRoute, Infers, NeverProbed, Embedding | KeepAlive},
	{OldEmbeddingsRoute, Infers, NeverProbed, Embedding | KeepAlive},
	{CompactRoute, Infers, NeverProbed, NoFallback},
	{SystemOneRoute, Infers, NeverProbed, NoFallback | KeepAlive},
	{ShowRoute, Inspects, NeverProbed, OldName | ReadsManifests},

	{ChatCompletionsRoute, Infers, ProbedUnlessOllama, Usual | KeepAlive},
	{CompletionsRoute, Infers, ProbedUnlessOllama, Usual},
	{EmbeddingsRoute, Infers, ProbedUnlessOllama, Usual | Embedding | Exact},
	{ResponsesRoute, Infers, ProbedUnlessOllama, 0},
	{MessagesRoute, Infers, ProbedUnlessOllama, 0},
	{TranscriptionsRoute, Infers, ProbedUnlessOllama, Multipart},

	{"/v1/audio/translations", Infers, AlwaysProbed, Multipart},
	{SpeechRoute, Infers, AlwaysProbed, 0},
	{"/v1/images/generations", Infers, AlwaysProbed, 0},
	{"/v1/images/edits", Infers, AlwaysProbed, Multipart},
	{"/v1/rerank", Infers, AlwaysProbed, Reranking | Exact | KeepAlive},
	{"/v2/rerank", Infers, AlwaysProbed, Reranking | Exact | KeepAlive},
	{TextsRerankRoute, Infers, AlwaysProbed, Reranking | Exact | KeepAlive},
	{OllamaRerankRoute, Infers, AlwaysProbed, Reranking | Exact | KeepAlive},
	{"/v1/score", Infers, AlwaysProbed, Exact},
	{"/score", Infers, AlwaysProbed, Exact},
	{"/classify", Infers, AlwaysProbed, Exact},
	{"/pooling", Infers, AlwaysProbed, Exact},
	{"/embedding", Infers, AlwaysProbed, Exact},
	{"/completion", Infers, AlwaysProbed, Completes},
	{"/infill", Infers, AlwaysProbed, Completes},

	{CountTokensRoute, Inspects, AlwaysProbed, 0},
	{"/v1/responses/input_tokens", Inspects, AlwaysProbed, 0},
	{"/tokenize", Inspects, AlwaysProbed, Exact},
	{"/detokenize", Inspects, AlwaysProbed, Exact},
	{"/apply-template", Inspects, AlwaysProbed, Exact},

	{PullRoute, ChangesEngine, NeverProbed, WritesModels | OldName | Streams},
	{PushRoute, ChangesEngine, NeverProbed, OldName | Streams},
	{CreateRoute, ChangesEngine, NeverProbed, WritesModels | MakesModel | OldName | Streams | PrunesManifests},
	{BlobRoute, Reads, NeverProbed, WritesModels | MakesModel}, // a blob is in no list until a model uses it
	{CopyRoute, ChangesEngine, NeverProbed, WritesModels | MakesModel | PrunesManifests},
	{DeleteRoute, ChangesEngine, NeverProbed, WritesModels | OldName | PrunesManifests},

	{VersionRoute, Reads, NeverProbed, 0},
	{"/api/tags", Reads, NeverProbed, ReadsManifests},
	{PsRoute, Reads, NeverProbed, 0},
	{RerankerInfoRoute, Reads, NeverProbed, 0},
	{ModelsRoute, Reads, NeverProbed, ReadsManifests},
	{ModelRoute, Reads, NeverProbed, ReadsManifests},
	{"/v1/models/{owner}/{model...}", Reads, NeverProbed, ReadsManifests},

	{"/api/status", Reads, NeverProbed, 0},
	{"/api/usage", Reads, NeverProbed, 0},
	{"/api/balance", Reads, NeverProbed, 0},
	{"/api/me", ChangesEngine, NeverProbed, OptionalBody},
	{"/api/signout", ChangesEngine, NeverProbed, OptionalBody},
	{"/api/user/keys/{key}", ChangesEngine, NeverProbed, OptionalBody},
	{"/api/experimental/web_search", Searches, NeverProbed, 0},
	{"/api/experimental/web_fetch", Searches, NeverProbed, 0},
	{"/api/experimental/model-recommendations", Reads, NeverProbed, 0},
}

var routeByPath = func() map[string]Route {
	byPath := map[string]Route{}
	for _, r := range routes {
		byPath[r.Path] = r
	}
	return byPath
}()

// RouteAt returns the route with exactly that path or pattern, or else the zero Route.
func RouteAt(path string) Route { return routeByPath[path] }

// Paths returns the paths of the routes that meet a condition, in the table's order.
func Paths(where func(Route) bool) []string {
	var paths []string
	for _, r := range routes {
		if where(r) {
			paths = append(paths, r.Path)
		}
	}
	return paths
}

// Has reports whether the route has any of the traits.
func (r Route) Has(traits RouteTrait) bool { return r.Traits&traits != 0 }

// UsesModel reports whether the route's POST requests name a model, and leave it as it is.
func (r Route) UsesModel() bool { return r.Effect == Infers || r.Effect == Inspects }

// IsProbed reports whether a node finds out which of its engines have the route.
func (r Route) IsProbed() bool { return r.Probing != NeverProbed }

// IsExtra reports whether only some engines have the route.
func (r Route) IsExtra() bool { return r.Probing == AlwaysProbed }

// Embeds reports whether a route returns embeddings.
func Embeds(path string) bool { return RouteAt(path).Has(Embedding) }

// Reranks reports whether a route scores documents.
func Reranks(path string) bool { return RouteAt(path).Has(Reranking) }

// RerankRoutes are the routes for reranking. Do not change the list.
var RerankRoutes = Paths(func(r Route) bool { return r.Has(Reranking) })
