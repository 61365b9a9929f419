package cluster

// Cause is a machine-readable reason for a condition. Code reads the Cause and users read the sentence beside it, so the sentence is free
// to change and to quote anything. A newer node may report a Cause that this one does not know.
type Cause string

// LocalNetworkHint ends a sentence about a connection that a Mac could not make.
const LocalNetworkHint = "macOS may be denying OllamaMax the Local Network permission: see docs/troubleshooting.md"

// The causes.
const (
	// CauseOther accompanies a sentence that no code needs to interpret.
	CauseOther Cause = "other"

	// Why a node or an engine is in its condition.
	CauseRefused       Cause = "refused"        // the machine is on, and nothing listens at the port
	CauseClosed        Cause = "closed"         // the machine has closed the node's connection, and does not show whether it is still on
	CauseOldRelease    Cause = "old_release"    // the node is older than the previous release
	CauseNotAsked      Cause = "not_asked"      // the node has not looked at its engine yet
	CauseStarting      Cause = "starting"       // the engine is starting for the first time
	CauseErrorResponse Cause = "error_response" // the engine responds with an error of its own
	CauseHangs         Cause = "hangs"          // the engine answers, but the program that runs its model does nothing

	// Why a connection between two nodes has failed.
	CauseNoLocalRoute Cause = "no_local_route" // the system has no route to a private IPv4 address, or macOS blocks it

	// Why a node is unavailable to the cluster.
	CauseOnBattery Cause = "on_battery"

	// Why a model fails, why a prompt did not fit in memory, or why a machine is about to fail.
	CauseLacksMemory Cause = "lacks_memory"
	CauseHeat        Cause = "heat"

	// What is known about a model that generates garbage.
	CauseWorksElsewhere Cause = "works_elsewhere" // the same model works on another node

	// What limits a context window, and so why a prompt did not fit.
	CauseClientsNumCtx Cause = "clients_num_ctx" // the request's own num_ctx
	CauseModelsNumCtx  Cause = "models_num_ctx"  // the num_ctx in the model's Modelfile
	CauseModelsContext Cause = "models_context"  // the context length for which the model was trained

	// What is wrong with an accelerator.
	CauseGPUGone       Cause = "card_gone"      // the system no longer lists it
	CauseDriverHangs   Cause = "driver_hangs"   // the vendor's tool does not respond
	CauseDriverFails   Cause = "driver_fails"   // the vendor's tool reports an error, or that the GPU needs a reset
	CauseDriverUpdated Cause = "driver_updated" // running programs keep the old driver, and new ones find no GPU until a reboot
	CauseNoDriver      Cause = "no_driver"      // the system lists the GPU, and no driver has ever answered
	CauseUnreadable    Cause = "unreadable"     // the vendor's tool prints nonsense; the GPU may be healthy
)

// Reason is a Cause with its sentence. The zero value is no reason.
type Reason struct {
	Cause Cause
	Text  string
}

// Because returns a Reason with CauseOther, which only users need to understand. For an empty text it returns the zero Reason.
func Because(text string) Reason {
	if text == "" {
		return Reason{}
	}
	return Reason{CauseOther, text}
}
