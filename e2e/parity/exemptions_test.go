package parity

import "github.com/ollamamax/ollamamax/internal/clustertest/exemption"

// These excuse a response or a prompt that differs from that of Ollama alone.
var (
	drawnSeed = exemption.New("requests/drawn-seed",
		"The node draws a seed for a request without one, so that a failover can repeat it.")
	limitGrowsWithWindow = exemption.New("requests/limit-grows-with-window",
		"Ollama's own limit on output tokens depends on the context window, which a rescue or sharing has changed.")
	truncationUnchecked = exemption.New("requests/truncation-unchecked",
		"Ollama counts no images, and a check must cost no load, so such a truncation may lack its header.")
	imagesOverestimated = exemption.New("requests/images-overestimated",
		"Ollama alone truncates by an estimate of the images, but reads the whole prompt when the node checks its length.")
	keepAliveLines = exemption.New("requests/keep-alive-lines",
		"The node sends keep-alives before a slow response.")
	fieldsLostByPause = exemption.New("requests/fields-lost-by-pause",
		"A paused response may lack its timings and its count of cached tokens.")
	thinkingRecounted = exemption.New("requests/thinking-recounted",
		"After a pause, the thinking counts as prompt, where its end takes several tokens.")
	thinkingUnseen = exemption.New("requests/thinking-unseen",
		"Ollama drops Gemma's thinking on some routes, so no node knows that of a paused job.")
	thinkingStartsOver = exemption.New("requests/thinking-starts-over",
		"Ollama's parser for Gemma 4 cannot start in the middle of the thinking, so a job that is paused there starts over.")
	continuationSampling = exemption.New("requests/continuation-sampling",
		"A continuation has only the rest of the limit, and may be a raw prompt.")
	oldOllamasSampling = exemption.New("requests/old-ollamas-sampling",
		"Ollama 0.40 has sampling defaults of its own on /v1, and a raw continuation gets the model's.")
	continuationWithoutGrammar = exemption.New("requests/continuation-without-grammar",
		"A grammar cannot start in the middle of a document.")
)

// These excuse another window, and what follows from it.
var (
	promptRescued = exemption.New("requests/prompt-rescued",
		"A prompt that Ollama alone truncates or refuses gets a larger window from a new load.")
	loadsToRescue = exemption.New("requests/loads-to-rescue",
		"A rescue loads the model again, and the small models beside it.")
	windowShared = exemption.New("requests/window-shared",
		"A request whose prompt fits its num_ctx shares a larger window that is already loaded.")
	reloadSpared = exemption.New("requests/reload-spared",
		"A shared window spares a reload with which Ollama alone loses the keep-alive.")
	loadMadeLater = exemption.New("requests/load-made-later",
		"The node makes a load that a shared window has spared in an earlier step.")
)

// These excuse other models, keep-alives and loads.
var (
	temporaryName = exemption.New("requests/temporary-name",
		"To read a model's manifest from a container, the node gives the model a second name for a moment.")
	cancelledBeforeArrival = exemption.New("requests/cancelled-before-arrival",
		"A request whose client leaves may never reach Ollama with its keep-alive.")
	loadsToResume = exemption.New("requests/loads-to-resume",
		"With OLLAMA_KEEP_ALIVE=0, each of the up to eight calls that resume a paused job loads the model.")
)

// These excuse waiting.
var (
	heldOnlyByNode = exemption.New("requests/held-only-by-node",
		"The node has rescued the first request, which Ollama alone has refused, so nobody waits for it there.")
	ollamaAloneHangs = exemption.New("requests/ollama-alone-hangs",
		"Ollama 0.40 alone has hung too (ollama/ollama#17408), so the overlap is not judged.")
)

// These change a step before it can break a rule. They count the changed steps, since the violation is never seen.
var (
	avoidsDirectReload = exemption.New("requests/avoids-direct-reload",
		"A direct request in an overlap would reload a model whose window is shared, so it goes through the node.")
	avoidsDeletingMissingModel = exemption.New("requests/avoids-deleting-missing-model",
		"The deletion of a missing model is left out, because the node would delete the cluster's record of it.")
	avoidsUnloadByDeletion = exemption.New("requests/avoids-unload-by-deletion",
		"The node unloads a model before it deletes it, so the test does that for Ollama alone.")
)
