// Package parity tests that a node is never worse than Ollama alone, for requests and for Ollama's commands. `make parity` runs both tests.
//
// # Requests
//
// The first test plays a seeded day of requests and events twice: through a node, and against a second real Ollama with the same
// settings. A scripted runner records what reaches the model.
//
// After each step, these rules hold:
//
//  1. The client gets the same status and body as from Ollama alone, and the model gets the same prompt and sampling parameters.
//  2. The model reads at least what it reads with Ollama alone.
//  3. If it reads less than the whole prompt, the response says so.
//  4. The context window is the one that Ollama alone has, with two exceptions. A prompt that is too long for a window that Ollama has
//     fitted may be rescued, which reloads or unloads idle models that nobody has pinned. And a request whose prompt fits its num_ctx
//     may share a larger window that is already loaded.
//  5. The loaded models, their keep-alives and the model list are as with Ollama alone.
//  6. Only a rescue costs more loads than Ollama alone makes. A check of a prompt's length costs none.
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
// or to ollamamax.local on either port. Some go directly to a machine's Ollama, and some are the node's own: pull, update, rm and place.
//
// After each step, every machine is compared with its own Ollama alone. For the entry node, a real Ollama gets its models and then the
// same command. The Ollama of any other machine would get no command, so it keeps its models and its runners. Two invariants hold:
//
//   - No original changes or goes, except by a command that was sent to its machine, or by update, place --remove, rm --everywhere or an
//     operator's pull for the cluster. That pull, and an update without --yes, replace it only if the registry still has its files.
//   - No deleted model returns, and none comes unasked.
//
// What a user puts on a machine is its original. The cluster's copies are managed replicas. They have the agreed version of their name,
// and follow the commands of one machine, the source, or of the cluster. These rules say who may change them:
//
//  1. Ollama's commands speak for their machine, on any port. A guest's speak for the cluster, like those of `ollamamax`.
//  2. A pull or create changes the agreed version only if it speaks for the source, or if no other node's copy is in the way. A new
//     version that appears directly in the source's Ollama counts like a command there.
//  3. An rm deletes its machine's copy. At the source it also deletes the replicas, unless somebody has asked the cluster for the model,
//     another machine has an original of it, or a replica's own machine has used it. If they stay, as they do after place --remove or a
//     deletion directly in Ollama, another holder becomes the source, and its copy an original.
//  4. A command for the cluster that would override an original or a source fails, and changes nothing. `ollamamax rm` may delete its own
//     machine's. An operator's pull may replace what the registry still has, and names each machine that it changes.
//
// And these say what else a user sees:
//
//  5. After a pull, create, cp or rm that speaks for it, the entry node has what Ollama alone has, and the exit status is the same.
//     No other node holds a command up. The cluster may succeed where Ollama alone lacks the model. If the entry node has no engine or no
//     disk space, the model goes to a node that the output names. A refusal names a machine and a command.
//  6. A run of a model whose nodes are off pulls it only if the registry has the same version. No other version responds for an original.
//  7. Without a quorum, a command acts on the entry node at once, and on the others when the quorum is back. It stays local if the model
//     was changed meanwhile.
//  8. A model that is deleted everywhere leaves the lists at once, also while a machine with a replica is off.
//  9. An agreed version gets two replicas, less those that users have deleted. No machine gets weights that two others have unless it stays
//     on. No temporary name is left, no base that a create or cp has fetched, and on other machines no part of a cancelled pull.
//  10. On port 11434, ps, stop and a shorter keep_alive reach that machine's Ollama, and a model elsewhere that only its clients have used
//     since the load. ps may also list one that they share with others. On port 11435, they reach any node. Nothing else shortens a
//     keep-alive.
//
// Where the rules allow several results, the test accepts each. A failure that takes a model or a pin from a user is printed as
// "BROKEN (LOSS)". Start reading at commands_draw_test.go, and then at commands_originals_test.go, commands_replicas_test.go,
// commands_rules_test.go and commands_deletions_test.go.
//
// # Exemptions
//
// exemptions_test.go and commands_exemptions_test.go name the conditions that excuse a broken rule. A run ends with how often each has
// applied, and how many seeds have failed. If all pass, `go test` shows that only with -v, or in this folder without a package argument.
package parity
