// Package cluster defines the values that the other packages share: the State that the nodes agree on, the Commands that change it, and
// the View, a snapshot of all nodes that every decision reads.
//
// The package does no I/O, starts no goroutine and reads no clock. Of this module, it imports only dialect, dialect/compat and
// lib/plaintext. Only the New… functions draw random values. The proposer of a change calls them, and the values travel in the command.
//
// Invariants:
//
//   - A published View never changes. The next one replaces it.
//   - A published State never changes. State.Apply copies the parts that it changes and returns a new State.
//   - State.Apply is a pure function of the State and the Command. Nodes that apply the same commands in the same order
//     hold the same State.
//   - A refused command leaves the State as it was.
//   - The id of a removed node stays barred: it can never be a member of this cluster again.
//   - The State holds the SHA-256 of a join token's secret, never the secret.
//
// Some Go names differ from their JSON names (Fallback is "reserve", Desired is "wanted"), because the JSON keeps the names that releases
// have used.
//
// Start reading at State, then Command; and at Node, then View.
package cluster
