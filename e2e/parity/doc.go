// Package parity tests that a node is never worse than Ollama alone, for requests and for Ollama's commands. `make parity` runs both tests.
//
// # Requests
//
// The first test plays a seeded day of requests and events twice: through a node, and against a second real Ollama with the same
// settings. A scripted runner records what reaches the model.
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
// Start reading at draw_test.go, and then at rules_test.go.
//
// # Commands
//
// The second test types the real `ollama` command on one to three nodes, each with a real Ollama, while machines leave and return and a
// mock registry gets new versions. Ollama alone gets the entry node's models, and then the same command. These rules hold:
//
//  1. After a pull, create, cp or rm, the entry node has what Ollama alone has, the exit status is the same, and no other node has held
//     the command up. The cluster may succeed where Ollama alone lacks the model. A base from another node stays on the entry node.
//     If that has no engine or no disk space, the model goes to a node that the output names.
//  2. A pull, an update or a deletion through any node reaches the replicas that came through the cluster. A machine's own model changes
//     only by a command that is typed there, or by an update if the registry has served it. Pulling it again copies nothing.
//  3. Placement never removes a model where a user asked for it. On other machines, a pull replaces no created model, and a create no
//     original.
//  4. Without a quorum, a command acts on the entry node at once, and on the others when the quorum is back. It stays local if the model
//     was changed meanwhile, and so does the deletion of a model that a user asked for elsewhere. No deleted model returns by itself.
//  5. A deleted model leaves the lists at once, also while a machine with a replica is off.
//  6. At rest a model has two replicas, no machine got weights that two others had unless it stays on, and neither a temporary name nor
//     a part of a cancelled pull is left on other machines.
//
// Where the rules allow several results, the test accepts each. Start reading at commands_draw_test.go, and then at
// commands_rules_test.go and commands_replicas_test.go.
package parity
