package dialect

// Asked is what the translation of a response must know of the client's request.
type Asked struct {
	Form   Form   // of the client
	Model  string // the name that the client's response carries
	Stream bool
	Usage  bool // the client wants counts in a stream of chunks (stream_options.include_usage)
	// Request is the client's body. Only Responses needs it, whose response repeats the tools and settings.
	Request []byte
	// Tools has the tools that the engine knows otherwise than the client, by the engine's name. Only Responses has such tools.
	Tools map[string]ToolName
}

// ToolName is a tool as a client of Responses has declared it.
type ToolName struct {
	Namespace, Name string
	Custom          bool // it takes free text. The engine knows it as a function with the one parameter "input".
}
