package incident

import (
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// truncationWords has no cause and no advice, because these depend on the limit that the prompts have met.
var truncationWords = words{
	severity: cluster.Warning,
	what:     "Prompts for {model} did not fit, and were truncated or refused",
	cluster:  "A response header reports each truncated prompt, and a refusal makes an agent compact its conversation",
}

// truncationLimits has the cause and the advice for each limit of a context window. {model} stands for the models that have met it.
var truncationLimits = map[cluster.Cause]words{
	cluster.CauseClientsNumCtx: {
		advice: "Raise num_ctx in that client, which may call it the context window or context length. " +
			"Or remove the setting, so that Ollama chooses the window",
	},
	cluster.CauseModelsContext: {
		cause:  "The prompts are longer than the context length for which {model} was trained",
		advice: "Shorten or split the prompts, or use a model with a longer context length than {model}",
	},
	cluster.CauseModelsNumCtx: {
		cause:  "The Modelfile of {model} limits the context window with num_ctx",
		advice: "Raise or remove num_ctx in the Modelfile of {model}, and create the model again",
	},
	cluster.CauseOldEngine: {
		cause: "An Ollama before " + cluster.RecommendedOllama + " gives {model} a fixed context window, however much memory is free",
		advice: "Update Ollama, which then takes the largest window that fits. " +
			"If you cannot, start it with a higher OLLAMA_CONTEXT_LENGTH",
	},
	cluster.CauseLacksMemory: {
		cause: "Ollama gave {model} the largest context window that fitted in memory, unless OLLAMA_CONTEXT_LENGTH sets one",
		advice: "If other models were busy, send the prompt again. " +
			"Otherwise start Ollama with a higher OLLAMA_CONTEXT_LENGTH, at the price of running {model} partly on the CPU. " +
			"A smaller model or OLLAMA_KV_CACHE_TYPE=q8_0 leaves more room for the window",
	},
	// This entry also stands for a cause that is missing or unknown.
	cluster.CauseOther: {
		cause: "The prompts did not fit the context window of any node that could serve them",
		advice: "Run `ollamamax explain {first}` to see the windows. " +
			"Start an engine with a higher context length, or shorten the prompts",
	},
}

// adaptToTruncation names each limit that the prompts have met, and what helps against it.
func (w *words) adaptToTruncation(f *finding) {
	if len(f.Models) == 0 {
		w.what = "Prompts did not fit, and were truncated or refused"
	}

	var causes, advice []string
	var done []cluster.Cause
	for _, s := range f.reported {
		limit := limitOf(s)
		if slices.Contains(done, limit) {
			continue
		}
		done = append(done, limit)

		texts := truncationLimits[limit]
		if limit == cluster.CauseClientsNumCtx {
			// The node's own text has the number that the client sets.
			texts.cause = plaintext.Capital(Clean(s.Text))
		}
		fill := replacerFor(cluster.Incident{Models: modelsAt(limit, f.reported)})
		causes = append(causes, fill.Replace(texts.cause))
		advice = append(advice, fill.Replace(texts.advice))
	}

	w.cause = strings.Join(causes, ". ")
	w.advice = strings.Join(advice, ". ")
}

// limitOf returns a symptom's key in truncationLimits. A node of another release may report a Cause that this one does not know.
func limitOf(s cluster.Symptom) cluster.Cause {
	if _, isKnown := truncationLimits[s.Cause]; isKnown {
		return s.Cause
	}
	return cluster.CauseOther
}

// modelsAt returns the models whose prompts have met a limit. If none of their names can be shown, it returns the word MODEL.
func modelsAt(limit cluster.Cause, reported []cluster.Symptom) (models []string) {
	for _, s := range reported {
		if model := cleanModel(s.Model); limitOf(s) == limit && model != "" && !slices.Contains(models, model) {
			models = append(models, model)
		}
	}
	if len(models) == 0 {
		return []string{"MODEL"}
	}
	return models
}
