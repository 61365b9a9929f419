package cluster

// Layout is how a model's weights and cache are divided into layers. Machines that run a model together divide it between layers.
type Layout struct {
	Layers []Layer
	// Rest is what belongs to no layer: embeddings, output matrix, projectors. The machine with the model's files keeps all of it.
	Rest Layer
	// Width is how many numbers one layer passes on to the next for each token, and Vocabulary how many tokens the model knows.
	Width, Vocabulary int
	// Context is how many tokens of context the model's Modelfile asks for; 0 if it does not say.
	Context int
}

// Layer is the size of a part of a model, in bytes.
type Layer struct {
	Weights int64
	// Read is how much of the weights each token needs. A layer with experts needs only some of them.
	Read int64
	// PerToken is the layer's part of the KV cache, for each token of context.
	PerToken int64
}

// MaxLenders is the most machines that lend memory for one model. Each one costs a round trip for each token, and the answer pauses if any of them fails.
const MaxLenders = 3
