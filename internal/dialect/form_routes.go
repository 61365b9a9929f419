package dialect

// formRoutes is the one list of forms.
var formRoutes = [...]string{
	Generate:        GenerateRoute,
	Chat:            ChatRoute,
	ChatCompletions: ChatCompletionsRoute,
	Completions:     CompletionsRoute,
	Responses:       ResponsesRoute,
	Messages:        MessagesRoute,
}

// FormOf returns the form of a route. It returns false for a route that does not generate.
func FormOf(path string) (Form, bool) {
	for form, route := range formRoutes {
		if route == path {
			return Form(form), true
		}
	}
	return 0, false
}

// Route returns the path of the route that has the form.
func (f Form) Route() string { return formRoutes[f] }

// TranslationTargets returns the routes into which a route's requests can be translated, the best first. The caller must not change the list.
// raw says that a request of GenerateRoute has "raw" or a suffix. Such a prompt is no conversation.
func TranslationTargets(route string, raw bool) []string {
	if raw && route == GenerateRoute {
		return insteadOfRaw
	}
	return instead[route]
}

var insteadOfRaw = []string{CompletionsRoute}

// instead prefers chat completions, because engines implement that route first and most completely. No conversation goes to
// CompletionsRoute, because only the engine has the template that turns a conversation into one text.
var instead = map[string][]string{
	GenerateRoute:        {ChatCompletionsRoute, ChatRoute, ResponsesRoute, MessagesRoute},
	ChatRoute:            {ChatCompletionsRoute, ResponsesRoute, MessagesRoute},
	ChatCompletionsRoute: {ChatRoute, ResponsesRoute, MessagesRoute},
	ResponsesRoute:       {ChatCompletionsRoute, ChatRoute, MessagesRoute},
	MessagesRoute:        {ChatCompletionsRoute, ChatRoute, ResponsesRoute},
	CompletionsRoute:     {GenerateRoute},
	EmbedRoute:           {EmbeddingsRoute},
	OldEmbeddingsRoute:   {EmbeddingsRoute},
	EmbeddingsRoute:      {EmbedRoute},
}
