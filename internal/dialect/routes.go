package dialect

// This file says what each route of an engine does. Other code asks RouteAt, and keeps no list of routes of its own.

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
	SystemOneRoute      = "/v1/systemone"
	TranscriptionsRoute = "/v1/audio/transcriptions"
	SpeechRoute         = "/v1/audio/speech"
	OllamaRerankRoute   = "/api/rerank" // as it was proposed for Ollama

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
	Support Support
	Traits  RouteTrait
}

// Effect is what a route has an engine do.
type Effect uint8

// The effects.
const (
	Reads    Effect = iota // it has none of the other effects
	Inspects               // it consults the model that the body names, and takes no slot
	Infers                 // the model works on the request, which takes a slot and may load the model
	Changes                // it changes the engine: the request is never sent twice, and the engine's lists are read again afterwards
	Searches               // it uses Ollama's web search, which concerns no model but counts against the caller's limits
)

// Support says which engines have a route.
type Support uint8

// The kinds of support.
const (
	Native Support = iota // every Ollama is taken to have it, and other engines are not probed for it
	Common                // every Ollama has it, and other engines are probed for it
	Extra                 // only some engines have it, so all are probed for it, Ollama too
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
	WritesModels                        // it adds, replaces or deletes a model, or is a part of a command that does
	MakesModel                          // it is a copy, or a part of a create
)

// routes is the table of routes. Engines are probed in its order, so the usual routes come first.
var routes = []Route{
	{GenerateRoute, Infers, Native, Streams | KeepAlive},
	{ChatRoute, Infers, Native, Streams | KeepAlive},
	{EmbedRoute, Infers, Native, Embedding | KeepAlive},
	{OldEmbeddingsRoute, Infers, Native, Embedding | KeepAlive},
	{CompactRoute, Infers, Native, NoFallback},
	{SystemOneRoute, Infers, Native, NoFallback | KeepAlive},
	{ShowRoute, Inspects, Native, OldName},

	{ChatCompletionsRoute, Infers, Common, Usual | KeepAlive},
	{CompletionsRoute, Infers, Common, Usual},
	{EmbeddingsRoute, Infers, Common, Usual | Embedding | Exact},
	{ResponsesRoute, Infers, Common, 0},
	{MessagesRoute, Infers, Common, 0},
	{TranscriptionsRoute, Infers, Common, Multipart},

	{"/v1/audio/translations", Infers, Extra, Multipart},
	{SpeechRoute, Infers, Extra, 0},
	{"/v1/images/generations", Infers, Extra, 0},
	{"/v1/images/edits", Infers, Extra, Multipart},
	{"/v1/rerank", Infers, Extra, Reranking | Exact | KeepAlive},
	{"/v2/rerank", Infers, Extra, Reranking | Exact | KeepAlive},
	{"/rerank", Infers, Extra, Reranking | Exact | KeepAlive},
	{OllamaRerankRoute, Infers, Extra, Reranking | Exact | KeepAlive},
	{"/v1/score", Infers, Extra, Exact},
	{"/score", Infers, Extra, Exact},
	{"/classify", Infers, Extra, Exact},
	{"/pooling", Infers, Extra, Exact},
	{"/embedding", Infers, Extra, Exact},
	{"/completion", Infers, Extra, Completes},
	{"/infill", Infers, Extra, Completes},

	{"/v1/messages/count_tokens", Inspects, Extra, 0},
	{"/v1/responses/input_tokens", Inspects, Extra, 0},
	{"/tokenize", Inspects, Extra, Exact},
	{"/detokenize", Inspects, Extra, Exact},
	{"/apply-template", Inspects, Extra, Exact},

	{PullRoute, Changes, Native, WritesModels | OldName | Streams},
	{PushRoute, Changes, Native, OldName | Streams},
	{CreateRoute, Changes, Native, WritesModels | MakesModel | OldName | Streams},
	{BlobRoute, Reads, Native, WritesModels | MakesModel}, // a blob is in no list until a model uses it
	{CopyRoute, Changes, Native, WritesModels | MakesModel},
	{DeleteRoute, Changes, Native, WritesModels | OldName},

	{VersionRoute, Reads, Native, 0},
	{"/api/tags", Reads, Native, 0},
	{PsRoute, Reads, Native, 0},
	{ModelsRoute, Reads, Native, 0},
	{ModelRoute, Reads, Native, 0},
	{"/v1/models/{owner}/{model...}", Reads, Native, 0},

	{"/api/status", Reads, Native, 0},
	{"/api/usage", Reads, Native, 0},
	{"/api/balance", Reads, Native, 0},
	{"/api/me", Changes, Native, OptionalBody},
	{"/api/signout", Changes, Native, OptionalBody},
	{"/api/user/keys/{key}", Changes, Native, OptionalBody},
	{"/api/experimental/web_search", Searches, Native, 0},
	{"/api/experimental/web_fetch", Searches, Native, 0},
	{"/api/experimental/model-recommendations", Reads, Native, 0},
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
func (r Route) IsProbed() bool { return r.Support != Native }

// IsExtra reports whether only some engines have the route.
func (r Route) IsExtra() bool { return r.Support == Extra }

// Embeds reports whether a route returns embeddings.
func Embeds(path string) bool { return RouteAt(path).Has(Embedding) }

// Reranks reports whether a route scores documents.
func Reranks(path string) bool { return RouteAt(path).Has(Reranking) }

// RerankRoutes are the routes for reranking. Do not change the list.
var RerankRoutes = Paths(func(r Route) bool { return r.Has(Reranking) })
