package parity

import "github.com/ollamamax/ollamamax/internal/clustertest/exemption"

// These excuse how a command has ended.
var (
	noOtherRoom = exemption.New("commands/no-other-room",
		"The entry node has no room, and no other node can surely take the model.")
	votersDiskFull = exemption.New("commands/voters-disk-full",
		"A pull has filled the only voter's disk, so the cluster cannot choose another node.")
	lastCopyOfCreation = exemption.New("commands/last-copy-of-creation",
		"A pull is refused if it would replace the last copy of a created model within reach.")
	namesakeDeletedBefore = exemption.New("commands/namesake-deleted-before",
		"After the deletion of a namesake, a second rm may leave another machine's created model.")
	unknownWithoutQuorum = exemption.New("commands/unknown-without-quorum",
		"Without a quorum, or while a change waits for one, a node cannot know which models the others have.")
)

// These excuse a replica that has or has not followed a change, or a model that is still listed.
var (
	unchangedOnEntry = exemption.New("commands/unchanged-on-entry",
		"A command that brings no new version, or only another member's, need not reach the other replicas.")
	ownModelDeleted = exemption.New("commands/own-model-deleted",
		"The deletion of a machine's own model need not be meant for the cluster's model of that name.")
	createdNamesake = exemption.New("commands/created-namesake",
		"A model that was created under the same name may keep a change from the other replicas.")
	conflictingChanges = exemption.New("commands/conflicting-changes",
		"The rules leave open which of two changes wins if one of them had no quorum.")
	unclearOrigin = exemption.New("commands/unclear-origin",
		"The rules leave open whether this replica is the machine's own or the cluster's.")
	nothingToUpdate = exemption.New("commands/nothing-to-update",
		"An update may leave a model alone if no outdated replica of the cluster's is within reach.")
	supersededCreation = exemption.New("commands/superseded-creation",
		"A change may replace a created model that its author has replaced while the machine was off.")
	sourceOutOfReach = exemption.New("commands/source-out-of-reach",
		"A replica cannot follow a creation that no running machine has.")
	noOtherHolder = exemption.New("commands/no-other-holder",
		"A pull may bring a model back to a machine that has deleted it, if it was gone everywhere or no other machine can take it.")
	changeWithoutQuorum = exemption.New("commands/change-without-quorum",
		"A node without a quorum may follow a change that had begun, or that a node within reach has made.")
)

// These excuse the number of replicas.
var (
	contestedName = exemption.New("commands/contested-name",
		"A model need not be replicated while another machine has its own model of that name.")
	unreplicatedWithoutRoom = exemption.New("commands/unreplicated-without-room",
		"A model that has gone to another node for lack of room need not get its second replica yet.")
	runServedElsewhere = exemption.New("commands/run-served-elsewhere",
		"`ollama run` pulls nothing if another node serves the model, so a third may get the second replica.")
)

// This excuses what is loaded.
var (
	unsureOfUsers = exemption.New("commands/unsure-of-users",
		"A node may count further users of a runner, or may have forgotten them.")
)
