package parity

import "github.com/ollamamax/ollamamax/internal/clustertest/exemption"

// These excuse a response or a prompt that differs from that of Ollama alone.
var (
	drawnSeed = exemption.New("requests/drawn-seed",
		"The node draws a seed for a request without one, so that a failover can repeat it.")
	limitGrowsWithWindow = exemption.New("requests/limit-grows-with-window",
		"Ollama's own limit on output tokens is ten times the context window.")
	keepAliveLines = exemption.New("requests/keep-alive-lines",
		"The node sends keep-alives before a slow response.")
	fieldsLostByPause = exemption.New("requests/fields-lost-by-pause",
		"A paused response may lack its timings and its count of cached tokens.")
	thinkingRecounted = exemption.New("requests/thinking-recounted",
		"After a pause, the thinking counts as prompt, where its end takes several tokens.")
	thinkingUnseen = exemption.New("requests/thinking-unseen",
		"Ollama drops Gemma's thinking on some routes, so no node knows that of a paused job.")
	continuationSampling = exemption.New("requests/continuation-sampling",
		"A continuation has only the rest of the limit, and may be a raw prompt.")
	continuationWithoutGrammar = exemption.New("requests/continuation-without-grammar",
		"A grammar cannot start in the middle of a document.")
	clientChoseWindow = exemption.New("requests/client-chose-window",
		"A window does not grow for a client that sets num_ctx or asks for truncation.")
	windowKeepsShrinking = exemption.New("requests/window-keeps-shrinking",
		"The node stops growing a window after three loads by direct requests.")
	neighborOnGPU = exemption.New("requests/neighbor-on-gpu",
		"A window does not grow at the cost of a model that is pinned or was used in the last minute.")
)

// These excuse other models or keep-alives.
var (
	temporaryName = exemption.New("requests/temporary-name",
		"To read a model's manifest from a container, the node gives the model a second name for a moment.")
	reloadSpared = exemption.New("requests/reload-spared",
		"The node spares a reload with which Ollama alone loses the keep-alive.")
	longerAfterDirectReload = exemption.New("requests/longer-after-direct-reload",
		"The node shortens no keep-alive after a direct request has reloaded a grown model.")
	directAfterStop = exemption.New("requests/direct-after-stop",
		"A direct request right after `ollama stop` of a grown model looks like a reload.")
	evictedFromGPU = exemption.New("requests/evicted-from-gpu",
		"A larger window may evict an idle model with its keep-alive, or leave no room for another.")
	cancelledBeforeArrival = exemption.New("requests/cancelled-before-arrival",
		"A request whose client leaves may never reach Ollama with its keep-alive.")
)

// These excuse more loads than those of Ollama alone and one for a larger window.
var (
	loadMadeLater = exemption.New("requests/load-made-later",
		"The node makes a load that Ollama alone has made in an earlier step.")
	loadForHeadroom = exemption.New("requests/load-for-headroom",
		"The node may grow a window that holds the prompt, by an estimate or to leave room for the response.")
	loadAfterEstimate = exemption.New("requests/load-after-estimate",
		"The node may load the default window and an estimated one before it has counted the prompt.")
	loadForDirectRequest = exemption.New("requests/load-for-direct-request",
		"A direct request takes a grown model back to the window that it asks for.")
	loadForPhoto = exemption.New("requests/load-for-photo",
		"Only a small window may drop a photo.")
	loadsWithoutKeepAlive = exemption.New("requests/loads-without-keep-alive",
		"With a keep-alive of 0, each window that refuses the prompt is unloaded.")
	loadsToSeeDefault = exemption.New("requests/loads-to-see-default",
		"The node must see a model's default window once if Ollama's own load does not show it.")
	loadAfterDirectEviction = exemption.New("requests/load-after-direct-eviction",
		"A direct request can evict a model between its load and its prompt.")
	loadsToResume = exemption.New("requests/loads-to-resume",
		"With OLLAMA_KEEP_ALIVE=0, each of the up to eight calls that resume a paused job loads the model.")
	loadsToFitGPU = exemption.New("requests/loads-to-fit-gpu",
		"A window may spill from the GPU, so the node tries up to five.")
	loadsToReturnToGPU = exemption.New("requests/loads-to-return-to-gpu",
		"A model that a larger window has evicted is loaded again.")
)

// These excuse waiting.
var (
	waitsForLargerWindow = exemption.New("requests/waits-for-larger-window",
		"A prompt that may need a larger window waits until the model's running response has ended.")
	heldOnlyByNode = exemption.New("requests/held-only-by-node",
		"Ollama alone has refused the first request as too long, so nobody waits for it there.")
	ollamaAloneHangs = exemption.New("requests/ollama-alone-hangs",
		"Ollama alone has hung too (ollama/ollama#17408), so the overlap is not judged.")
)

// These change a step before it can break a rule. They count the changed steps, since the violation is never seen.
var (
	avoidsDirectReload = exemption.New("requests/avoids-direct-reload",
		"A direct request in an overlap would reload a grown model, so it goes through the node.")
	avoidsStaleRunner = exemption.New("requests/avoids-stale-runner",
		"A restarted node cannot tell the weights of a runner whose model has changed, so it is unloaded first.")
	avoidsDeletingMissingModel = exemption.New("requests/avoids-deleting-missing-model",
		"The deletion of a missing model is left out, because the node would delete the cluster's record of it.")
	avoidsUnloadByDeletion = exemption.New("requests/avoids-unload-by-deletion",
		"The node unloads a model before it deletes it, so the test does that for Ollama alone.")
)
