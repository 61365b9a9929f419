package cluster

import (
	"encoding/json"
	"strings"
)

// UnmarshalJSON reads a node. A node of 0.2.0 sends sentences without causes, and this is the one place that finds the causes in them.
// Its sentences never change.
func (n *Node) UnmarshalJSON(data []byte) error {
	type fields Node // without this method
	if err := json.Unmarshal(data, (*fields)(n)); err != nil {
		return err
	}
	findCause(&n.Cause, n.Why, phrase{"refused", CauseRefused}, phrase{"runs OllamaMax 56f18c2", CauseOldRelease})
	findCause(&n.UnavailableCause, n.Unavailable, phrase{"on battery", CauseOnBattery})
	if e := n.Engine; e != nil {
		findCause(&e.Cause, e.Why, phrase{"starting again", CauseOther}, phrase{"refused", CauseRefused}, phrase{"hangs", CauseHangs},
			phrase{"not yet reached", CauseNotAsked}, phrase{"starting", CauseStarting})
	}
	if e := n.Engine; e != nil && e.Abilities == nil && e.Kind == OpenAI && readsContinueFlag(n.Models) {
		e.Abilities = &Abilities{Continues: ByFlag}
	}
	for i, s := range n.Symptoms {
		if s.Class == ModelFails {
			findCause(&n.Symptoms[i].Cause, s.Text, phrase{"memory", CauseLacksMemory})
		}
	}
	for i, m := range n.Models {
		n.Models[i].CannotRun = m.CannotRun || strings.HasPrefix(m.Spread, CannotRunNow)
		if m.Runner == "" {
			n.Models[i].Runner = RunnerOf(m.Tags)
		}
	}
	for i, l := range n.Loaded {
		if l.Size == 0 {
			var ps struct {
				Size int64 `json:"Size"`
			}
			_ = json.Unmarshal(l.PS, &ps) // else the size stays unknown
			n.Loaded[i].Size = ps.Size
		}
	}
	return nil
}

// readsContinueFlag reports whether these are the models of a vLLM or an SGLang, which read continue_final_message.
func readsContinueFlag(models []Model) bool {
	var listed struct {
		Owner string `json:"owned_by"`
	}
	return len(models) > 0 && json.Unmarshal(models[0].V1, &listed) == nil && (listed.Owner == "vllm" || listed.Owner == "sglang")
}

// phrase is a part of a sentence, and the cause that it stands for.
type phrase struct {
	text  string
	cause Cause
}

// findCause sets a missing cause from the first phrase that the sentence has.
func findCause(cause *Cause, sentence string, phrases ...phrase) {
	if *cause != "" || sentence == "" {
		return
	}
	*cause = CauseOther
	for _, p := range phrases {
		if strings.Contains(sentence, p.text) {
			*cause = p.cause
			return
		}
	}
}

// olderAbilities returns the abilities of an engine whose node does not report them. Such a node knows three kinds.
func olderAbilities(kind EngineKind) Abilities {
	switch kind {
	case Ollama:
		return Abilities{
			AnyRoute: true, Stores: true, Cloud: true, TellsSizes: true,
			Truncates: true, CheapSeed: true, Queues: true, Continues: ByRendering,
		}
	case LlamaServer:
		return Abilities{TellsContext: true, StreamsTools: true, IgnoresSuffix: true, Charset: true, CheapSeed: true, Continues: ByPrefill}
	}
	return Abilities{Continues: ByRepeating}
}
