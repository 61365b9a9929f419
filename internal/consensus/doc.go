// Package consensus replicates cluster.State with hashicorp/raft, and decides which nodes are voters.
//
// The package does not decide who belongs to the cluster: commands do. It does not connect nodes: the mesh provides a
// listener and a dial function. It does not detect failures: Deps.Healthy does. State and Status never wait. Without a
// quorum they return the last known values.
//
// Invariants:
//
//   - Raft's server id and address are the node's id, so a new IP address changes nothing.
//   - State().Members is the truth. Only the leader changes Raft's configuration, one server at a time, and each change
//     leaves a majority of the voters reachable. See nextChange.
//   - The number of voters is odd, except between two changes.
//   - A committed command survives the crash of all processes at once, if the disks keep synced data. After a restart,
//     State shows the command before there is a leader.
//
// Start reading at Consensus, then Apply in apply.go, then nextChange in change.go.
package consensus
