// Package conformance checks the facts about Ollama on which a node relies. Each fact is one row of a
// table, and the same check runs against the fake engine, internal/engine/enginetest, and against a
// real Ollama. So a release of Ollama that changes a fact fails here, and so does a fake that has
// drifted from it. `make newest-ollama` runs the checks against any release.
//
// The real Ollama runs the real llama-server on the simulated GPU of e2e/field/gpu, with models whose
// weights are holes in their files. Debian's llama.cpp lacks Ollama's patch for the shared KV cache,
// so nothing here checks that a prompt waits until it fits, or that slots copy a prefix.
//
// One test has no counterpart in the fake: package native must convert the requests of coding agents
// into the same prompt as Ollama does.
//
// Start reading at conformance_test.go.
package conformance
