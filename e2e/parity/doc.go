// Package parity tests that a node is never worse than Ollama alone. It plays a seeded day of requests and events twice: through a
// node, and against a second real Ollama with the same settings. A scripted runner records what reaches the model.
//
// After each step, these rules hold:
//
//  1. The node serves every request that Ollama alone serves, with the same sampling parameters and fields.
//  2. The model reads at least what it reads with Ollama alone.
//  3. If it reads less than the whole prompt, the response says so. That happens only beyond the advertised length, or for a limit
//     that docs/reference/context.md names.
//  4. A prompt that was read whole is read whole again under the same conditions.
//  5. The keep-alive, the model list and the owner's pinned models are as with Ollama alone.
//  6. Beyond Ollama's own loads, there are only those that a larger window needs, and those of a pause if Ollama keeps no model.
//  7. A background job gives way to a question, and its response still equals that of Ollama alone, except for the fields in lostByPause.
//
// In some steps requests overlap: the runner holds one while others arrive (overlap_test.go). Each must keep rules 1 to 3, and:
//
//  8. Every request ends, and Ollama can still load a model afterwards.
//  9. What ends with Ollama alone while the first request is held also ends through the node, unless it needs a larger window.
//  10. Where the order of the requests does not matter, a model keeps its keep-alive and its options, also after a cancellation.
//  11. The runner does not idle for more than a few seconds while a request waits.
//  12. At rest the node lists no request, and its usage is the sum of the responses.
//
// Run it with `make parity`. Start reading at draw_test.go, and then at rules_test.go.
package parity
