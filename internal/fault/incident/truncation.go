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
	what:     "Prompts for {model} were truncated",
	cluster:  "The requests are served with truncated prompts, and a response header reports that",
}

// truncationLimits has the cause and the advice for each limit of a context window. {model} stands for the models that have met it.
var truncationLimits = map[cluster.Cause]words{
	cluster.CauseClientsNumCtx: {
		advice: "Raise num_ctx in that client, which may call it the context window or context length. " +
			"Or remove the setting, so that the window grows by itself",
	},
	cluster.CauseModelsContext: {
		cause:  "The prompts are longer than the context length for which {model} was trained",
		advice: "Shorten or split the prompts, or use a model with a longer context length than {model}",
	},
	cluster.CauseContextOff: {
		cause:  "The context window of {model} does not grow, because context.enabled is false",
		advice: "Set context.enabled to true, or shorten the prompts",
	},
	cluster.CauseContextMax: {
		cause: "The context window of {model} has reached context.max, or without that setting 65,536 tokens and the free VRAM",
		advice: "Set a higher maximum with `ollamamax config set context.max TOKENS`, which may move a part of the model to the CPU, " +
			"or shorten the prompts",
	},
	cluster.CauseContextModels: {
		cause:  "The context window of {model} has reached its entry in context.models",
		advice: "Raise the entry of {model} in context.models, or shorten the prompts",
	},
	cluster.CauseLacksMemory: {
		cause:  "No node has enough memory for a larger context window of {model}",
		advice: "Free memory with a smaller model or with OLLAMA_KV_CACHE_TYPE=q8_0, or shorten the prompts",
	},
	// This entry also stands for a cause that is missing or unknown.
	cluster.CauseOther: {
		cause: "The prompts did not fit the context window of any node that could serve them",
		advice: "Run `ollamamax explain {first}` to see the largest windows, " +
			"and compare them with context.max and the model's context length",
	},
}

// adaptToTruncation names each limit that the prompts have met, and what helps against it.
func (w *words) adaptToTruncation(f *finding) {
	if len(f.Models) == 0 {
		w.what = "Prompts were truncated"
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

// limitOf returns a symptom's key in truncationLimits. A newer node may report a Cause that this one does not know.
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
