package engine

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/dialect/compat"
)

// This file is the table of what each kind of engine accepts in a request, compared with OpenAI's specification: Extra has what it accepts
// in addition, and Missing what it lacks. internal/dialect/README.md shows the table.

type features = []compat.Feature

var llamaServerProfile = &compat.Profile{
	Extra: features{
		"top_k", "min_p", "typical_p", "repeat_penalty", "repeat_last_n", "mirostat", "mirostat_tau", "mirostat_eta",
		compat.TemplateArguments, compat.ThinkingBudget, compat.ReasoningContent, compat.ToolName, compat.ToolImages,
		compat.PrefillFlag, compat.UnlimitedCompletions,
	},
	Missing: features{compat.ResponsesFormat, compat.ResponsesItems, compat.MessagesOptions},
}

// llamaSwapProfile has the field names of both llama-server and vLLM, because llama-swap may start either. Each ignores the other's.
var llamaSwapProfile = &compat.Profile{
	Extra:   slices.Concat(llamaServerProfile.Extra, features{"repetition_penalty", compat.Reasoning}),
	Missing: llamaServerProfile.Missing,
}

// vLLMProfile has both fields for a model's thinking, because older versions read only reasoning_content. With gpt-oss, vLLM and SGLang
// take only the reasoning efforts low, medium and high.
var vLLMProfile = &compat.Profile{
	Extra: features{
		"top_k", "min_p", "repetition_penalty",
		compat.TemplateArguments, compat.Reasoning, compat.ReasoningContent, compat.ToolName, compat.PrefillFlag,
	},
	Missing: features{compat.LargeLimit, compat.EffortNone, compat.FineEfforts, compat.TopKZero},
}

var sgLangProfile = &compat.Profile{
	Extra: features{
		"top_k", "min_p", "repetition_penalty",
		compat.TemplateArguments, compat.ReasoningContent, compat.ToolName, compat.PrefillFlag,
	},
	Missing: features{compat.LargeLimit, compat.EffortNone, compat.FineEfforts, compat.TopKZero},
}

var mlxProfile = &compat.Profile{
	Extra: features{"top_k", "min_p", "repetition_penalty", compat.TemplateArguments, compat.ReasoningContent, compat.ToolName},
	Missing: features{
		"reasoning_effort", "tool_choice", "parallel_tool_calls", compat.ResponseFormat, compat.UnlimitedChat, compat.Images,
		"logprobs", "top_logprobs", compat.ErrorStatus,
	},
}

// lmStudioProfile allows any sampler, because LM Studio reads more of them than it documents.
var lmStudioProfile = &compat.Profile{
	Extra:   features{"top_k", "repeat_penalty", compat.AnySampler, compat.Reasoning, compat.ReasoningContent, compat.UnlimitedCompletions},
	Missing: features{compat.JSONObject, compat.ResponsesFormat, compat.FineEfforts},
}

var openAIServiceProfile = &compat.Profile{
	Extra:   features{compat.CompletionLimit},
	Missing: features{compat.UnpromptedJSON, compat.ReasoningContent, compat.ToolsWithReasoning},
}

var groqProfile = &compat.Profile{
	Extra: features{compat.CompletionLimit, compat.Prefill},
	Missing: features{
		"frequency_penalty", "presence_penalty", "logprobs", "top_logprobs", compat.UnpromptedJSON, compat.StreamedJSON, compat.FineEfforts,
		compat.ReasoningContent,
	},
}

var openRouterProfile = &compat.Profile{
	Extra:   features{"top_k", "min_p", "repetition_penalty", compat.ReasoningSwitch, compat.Reasoning, compat.Prefill},
	Missing: features{compat.LargeLimit},
}

// togetherProfile lacks logprobs, because Together has its own form of them in both the request and the response.
var togetherProfile = &compat.Profile{
	Extra: features{"top_k", "min_p", "repetition_penalty", compat.ReasoningSwitch, compat.ReasoningContent, compat.ToolName},
	Missing: features{
		"logprobs", "top_logprobs", "parallel_tool_calls",
		compat.UnlimitedChat, compat.LargeLimit, compat.UnpromptedJSON, compat.FineEfforts,
	},
}

var unknownProfile = &compat.Profile{Extra: features{compat.AnySampler}}
