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
	keyChangeNotHeard = exemption.New("key-change-not-heard",
		"A node may not have heard from a NAS since a key was created or revoked.")
	unlistedMeanwhile = exemption.New("unlisted-meanwhile",
		"A model has left the list before the client asked for its description.")
	slowUnloadAfterShortGame = exemption.New("slow-unload-after-short-game",
		"A game has ended right after an unload, so the node waits longer until its restart.")
)

// These excuse the outcome of a command. None excuses a change of an original, or the return of a deleted model.
var (
	notHeardYet = exemption.New("not-heard-yet",
		"The entry node has applied the rule to what it knew, but another machine had changed or left in the meantime.")
	filesUnknownWhileOff = exemption.New("files-unknown-while-off",
		"A machine that is off cannot name its version's files, so a pull or an update spares it although the registry has them.")
	uncertainEditAgreed = exemption.New("uncertain-edit-agreed",
		"An edit that has failed without a quorum may still have reached the leader.")
)

// These excuse a replica that is missing or outdated.
var (
	unplacedAfterRemoval = exemption.New("unplaced-after-removal",
		"The cluster does not make up for a replica that a user has deleted or overwritten.")
	countSetByCommand = exemption.New("count-set-by-command",
		"An update keeps the number of replicas of a model that was unmanaged, and `place --remove` lowers it.")
	outdatedAwaitsTurn = exemption.New("outdated-awaits-turn",
		"The leader replaces one replica at a time, and chooses the next anew whenever one changes, leaves or returns.")
)
