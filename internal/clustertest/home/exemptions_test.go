package home_test

import "github.com/ollamamax/ollamamax/internal/clustertest/exemption"

// Most rules are checked every hour, so a violation that lasts is excused and counted several times.

// These excuse faults, alerts and advice.
var (
	criticalFaultInPair = exemption.New("critical-fault-in-pair",
		"The machines of a home without a NAS seldom miss each other, so they learn the habits late.")
	alertDuringPartition = exemption.New("alert-during-partition",
		"A node cannot tell whether one behind a partition is up.")
	alertAboutItself = exemption.New("alert-about-itself",
		"A node that has lost all others may name itself.")
	laptopIsNoWitness = exemption.New("laptop-is-no-witness",
		"A laptop need not report the dead NAS, because it cannot know that it is at home.")
	adviceDuringElection = exemption.New("advice-during-election",
		"An advised command has timed out or found no quorum, but there is a quorum two seconds later.")
)

// These excuse what a client or an owner sees.
var (
	revocationNotHeard = exemption.New("revocation-not-heard",
		"A revoked key works on a node that may not have heard from a NAS since the revocation.")
	newKeyNotHeard = exemption.New("new-key-not-heard",
		"A key is rejected by a node that may not have heard from a NAS since its creation.")
	unlistedMeanwhile = exemption.New("unlisted-meanwhile",
		"A model has left the list before the client asked for its description.")
	deletedButKept = exemption.New("deleted-but-kept",
		"A deleted model stays listed if the response says that another machine keeps it.")
	deletedWithStaleQuorum = exemption.New("deleted-with-stale-quorum",
		"A deleted model stays listed on a node that does not know yet that it has no quorum.")
	slowUnloadAfterShortGame = exemption.New("slow-unload-after-short-game",
		"A game has ended right after an unload, so the node waits longer until its restart.")
)

// These excuse a refused command, or what was agreed in spite of the refusal.
var (
	pullOverLastReplica = exemption.New("pull-over-last-replica",
		"A pull may not overwrite the last replica of a model that was created on another machine.")
	baseNodeLeft = exemption.New("base-node-left",
		"The node with the base model has left, and the entry node could not know that yet.")
	deleteWithoutQuorum = exemption.New("delete-without-quorum",
		"Without a quorum, deleting a model that the entry node lacks may give 503 instead of 404.")
	uncertainEditAgreed = exemption.New("uncertain-edit-agreed",
		"An edit that has failed without a quorum may still have reached the leader.")
)

// These excuse an edit without an agreement, or an agreement without an edit.
var (
	pullAfterOwnDeletion = exemption.New("pull-after-own-deletion",
		"A pull may or may not replace a created model whose deletion through the same node is pending.")
	deletionOfOtherVersion = exemption.New("deletion-of-other-version",
		"Deleting a replica whose own edit is pending may spare a different created model.")
	modelForgotten = exemption.New("model-forgotten",
		"The cluster forgets a model that its owners have deleted, or that an update has released.")
	listedModelPulled = exemption.New("listed-model-pulled",
		"The setting models.pull brings back a model that the cluster lacks.")
)

// These excuse a replica that is missing or outdated.
var (
	lostAfterRemoval = exemption.New("lost-after-removal",
		"A user has deleted or overwritten a replica, which may have been the only one of its version.")
	unplacedAfterRemoval = exemption.New("unplaced-after-removal",
		"Placement is not required once a user has deleted or overwritten a replica.")
	unplacedWithoutQuorum = exemption.New("unplaced-without-quorum",
		"Placement is not required after a pull for which no quorum was promised.")
	unplacedAfterServerDeletion = exemption.New("unplaced-after-server-deletion",
		"The cluster adds no replica for the night after a user has deleted one on a server.")
	adoptedReplicaCount = exemption.New("adopted-replica-count",
		"An update keeps the number of replicas of a model that was unmanaged.")
	outdatedAwaitsTurn = exemption.New("outdated-awaits-turn",
		"The leader replaces or removes one replica at a time, so each step's time counts from the last.")
	outdatedWhileHolderMoves = exemption.New("outdated-while-holder-moves",
		"A replica that leaves or returns may change which one the leader replaces next.")
	outdatedMaybeOwn = exemption.New("outdated-maybe-own",
		"A replica that has replaced one with a pending edit may be the machine's own, which is spared.")
)
