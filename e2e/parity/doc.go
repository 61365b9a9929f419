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
//     that internal/window/README.md names.
//  4. A prompt that was read whole is read whole again under the same conditions.
//  5. The keep-alive, the model list and the owner's pinned models are as with Ollama alone.
//  6. Beyond Ollama's own loads, there are only those that a larger window needs.
//  7. A background job gives way to a question, and its response still equals that of Ollama alone.
//
// In some steps requests overlap: the runner holds one while others arrive (overlap_test.go). Each must keep rules 1 to 3, and:
//
//  8. Every request ends, and Ollama can still load a model afterwards.
//  9. What ends with Ollama alone while the first request is held also ends through the node.
//  10. Where the order of the requests does not matter, a model keeps its keep-alive and its options, also after a cancellation.
//  11. The runner does not idle for more than a few seconds while a request waits.
//  12. At rest the node lists no request, and its usage is the sum of the responses.
//
// Start reading at draw_test.go, and then at rules_test.go.
//
// # Commands
//
// The second test types the real `ollama` command on one to three nodes, each with a real Ollama, while machines leave and return and a
// mock registry gets new versions. A command enters on the cluster's port 11435, or on port 11434 of a node that has taken it over.
// It may also come from a guest's laptop, which is no member, through `ollamamax connect` with an operator's API key,
// or to ollamamax.local on either port. A guest's rm may have the model's ID in place of its name.
//
// After each step, every machine is compared with its own Ollama alone. For the entry node, a real Ollama gets its models and then the
// same command. The Ollama of any other machine would get no command, so it keeps its models and its runners. These rules hold:
//
//  1. After a pull, create, cp or rm, the entry node has what Ollama alone has, the exit status is the same, and no other node has held
//     the command up. The cluster may succeed where Ollama alone lacks the model. If the entry node has no engine or no disk space, the
//     model goes to a node that the output names. A run of a model whose nodes are off fails, and names one of them and `ollama pull`.
//  2. A pull, an update or a deletion on port 11435 reaches the replicas that came through the cluster. A machine's own model changes
//     only by a command that is typed there, or by an update if the registry has served it. Pulling it again copies nothing.
//  3. Placement never removes a model where a user asked for it. On other machines, a pull replaces no created model, and a create none
//     that was created there. An original is deleted only on its machine or through its creator's entry node, also after an update.
//  4. An rm on port 11434 deletes that machine's copy, which does not come back while another machine has the model. The other replicas
//     go only with the last machine that asked for the model, and never if `ollamamax pull` placed it. A pull on that port is like one
//     on port 11435.
//  5. An rm that can delete nothing fails, and names the machine and the command. An rm that fails has deleted nothing.
//  6. On port 11434, ps, stop and a shorter keep_alive reach that machine's Ollama, and a model elsewhere that only its clients have used
//     since the load. ps may also list one that they share with others. On port 11435, they reach any node. Nothing else shortens a
//     keep-alive.
//  7. Without a quorum, a command acts on the entry node at once, and on the others when the quorum is back. It stays local if the model
//     was changed meanwhile. No deleted model returns by itself.
//  8. A model that is deleted everywhere leaves the lists at once, also while a machine with a replica is off.
//  9. At rest a model has two replicas, and no machine got weights that two others had unless it stays on. No temporary name is left, no
//     base that a create or cp has fetched, and on other machines no part of a cancelled pull.
//  10. A create or cp on port 11434 leaves another machine's pulled model alone, and that machine's clients go on getting it.
//  11. In a cluster of several nodes, a guest's command is like any other on its port, but is addressed to no machine. An rm, create
//     or cp spares every original that was not created with its key, and if it can do nothing, it names the machine and a command. In any
//     cluster, a guest's pull keeps an original that the registry lacks under another tag, which the output names and which is not replicated.
//
// Where the rules allow several results, the test accepts each. A failure that takes a model or a pin from a user is printed as
// "BROKEN (LOSS)". Start reading at commands_draw_test.go, and then at commands_rules_test.go, commands_deletions_test.go,
// commands_connect_test.go and commands_runners_test.go.
//
// # Exemptions
//
// exemptions_test.go and commands_exemptions_test.go name the conditions that excuse a broken rule. A run ends with how often each has
// applied, and how many seeds have failed. If all pass, `go test` shows that only with -v, or in this folder without a package argument.
package parity
