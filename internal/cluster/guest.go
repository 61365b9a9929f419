package cluster

// Guest identifies callers who may unload a model, or shorten its keep-alive, only if nobody else has used it since its load. That is an
// API key with the role user, or the callers of Ollama's port on another node. "" stands for everybody else.
type Guest string

// GuestWithKey returns the guest who has the API key with an id.
func GuestWithKey(id string) Guest { return Guest("key:" + id) }

// GuestFromPort returns the guest who stands for all callers of Ollama's port on a node.
func GuestFromPort(node NodeID) Guest { return Guest(node) }
