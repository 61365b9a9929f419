package cluster

// Cause says why something is as it is. Code reads the Cause, and users read the sentence beside it. So a sentence can change, and can
// quote anything. A newer node may tell a Cause that this one does not know.
type Cause string

// LocalNetworkHint ends a sentence about a connection that a Mac could not make.
const LocalNetworkHint = "macOS may be denying OllamaMax the Local Network permission: see docs/troubleshooting.md"

// The causes.
const (
	// CauseOther stands beside a sentence about which no code needs to know more.
	CauseOther Cause = "other"

	// Of a node's or an engine's condition.
	CauseRefused    Cause = "refused"     // the machine is on, and nothing listens at the port
	CauseOldRelease Cause = "old_release" // the node runs the release that cannot talk to later ones
	CauseNotAsked   Cause = "not_asked"   // the node has not looked at its engine yet
	CauseStarting   Cause = "starting"    // the engine starts, and has not ended before
	CauseHangs      Cause = "hangs"       // the engine answers, but the program that runs its model does nothing

	// Of a failed connection between two nodes.
	CauseNoLocalRoute Cause = "no_local_route" // the system has no route to a private IPv4 address, or macOS blocks it

	// Of a node that its owner keeps from the cluster.
	CauseOnBattery Cause = "on_battery"

	// Of a model that fails.
	CauseLacksMemory Cause = "lacks_memory"

	// Of an accelerator.
	CauseGPUGone       Cause = "card_gone"      // it was there, and the system lists it no more
	CauseDriverHangs   Cause = "driver_hangs"   // the maker's program does not answer
	CauseDriverFails   Cause = "driver_fails"   // the maker's program reports an error, or that the GPU needs a reset
	CauseDriverUpdated Cause = "driver_updated" // programs that run keep the old driver, and new ones find no GPU until the machine restarts
	CauseNoDriver      Cause = "no_driver"      // the system lists the GPU, and no driver has ever answered
	CauseUnreadable    Cause = "unreadable"     // the maker's program prints nonsense; the GPU may be well
)

// Reason is a Cause with its sentence. The zero value is no reason.
type Reason struct {
	Cause Cause
	Text  string
}

// Because returns a reason that only users need to understand. Without a text, it is no reason.
func Because(text string) Reason {
	if text == "" {
		return Reason{}
	}
	return Reason{CauseOther, text}
}
