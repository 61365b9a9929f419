// Package checkpoints measures what the node's checkpoints at the branches of prompts save, and what they cost. It uses a real Ollama and
// llama.cpp, with tiny models that have the architectures of Qwen3.5 and Gemma 4.
//
// `make sequences` draws a sequence of requests from each seed. It plays that to Ollama alone, unloads the model, and sends the same bytes
// through a new node. The prompt tokens are counted in llama.cpp's log, so they include each request that the node adds. These rules hold:
//
//  1. Through the node, clients wait for at most 1.05 times the tokens, and the model is not loaded more often.
//  2. Each response reports the same length of the prompt.
//  3. Each greedy text is the same, or parts where Ollama's two best logprobs lie within 0.02.
//  4. The node reports no more saved tokens than were saved, for each request and for the whole sequence.
//
// Requests never overlap, because their order in the engine would then decide the counts. What the node has processed while a person
// reads is counted apart. The floor is what a perfect cache would process: each distinct prefix once.
//
// `make sequences` also plays a morning of coding agents on each chat route, whose sub-agents do overlap; see mornings_test.go.
// Half of the sequences and mornings have four slots in one KV cache, as on a GPU. The llama.cpp of `make engine` copies no prefix between
// running slots, which that of Ollama's releases does.
//
// Start reading at draw_test.go and clients_test.go, and then at sequences_test.go.
package checkpoints
