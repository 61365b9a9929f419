package parity

import "github.com/ollamamax/ollamamax/internal/clustertest/exemption"

// These excuse how a command has ended.
var (
	noOtherRoom = exemption.New("commands/no-other-room",
		"The entry node has no room, and no other node can surely take the model.")
	votersDiskFull = exemption.New("commands/voters-disk-full",
		"A pull has filled the only voter's disk, so the cluster cannot choose another node.")
	manifestOutOfReach = exemption.New("commands/manifest-out-of-reach",
		"Without the manifest of a version whose machines are off, a node cannot see that the registry still has its files.")
	unknownWithoutQuorum = exemption.New("commands/unknown-without-quorum",
		"While a change waits for a quorum, the nodes need not agree on who serves the model.")
)

// These excuse what the machines have.
var (
	conflictingChanges = exemption.New("commands/conflicting-changes",
		"The rule leaves open which of two changes without a quorum wins, and so who the source is from then on.")
	sourceOutOfReach = exemption.New("commands/source-out-of-reach",
		"A replica cannot follow a version that no running machine has.")
	unreplicatedWithoutRoom = exemption.New("commands/unreplicated-without-room",
		"A model that has gone to another node for lack of room need not get its second replica yet.")
)

// This excuses what is loaded.
var (
	unsureOfUsers = exemption.New("commands/unsure-of-users",
		"A node may count further users of a runner, or may have forgotten them.")
)
