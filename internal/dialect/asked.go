package dialect

// Asked is what the translation of a response must know of the client's request.
type Asked struct {
	Form   Form   // of the client
	Model  string // the name that the client's response carries
	Stream bool
	Usage  bool // the client wants counts in a stream of chunks (stream_options.include_usage)
	// Request is the client's body. Only the Responses API needs it, because its response repeats the tools and settings.
	Request []byte
	// Tools maps the engine's name of a tool to the client's declaration, where the two differ. Only the Responses API has such tools.
	Tools map[string]ToolName
}

// ToolName is a tool as a client of the Responses API has declared it.
type ToolName struct {
	Namespace, Name string
	Custom          bool // it takes free text. The engine knows it as a function with the one parameter "input".
}
