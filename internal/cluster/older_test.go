package cluster

import (
	"encoding/json"
	"testing"
)

func TestTheSentencesOfAnOlderNodeGetTheirCauses(t *testing.T) {
	var n Node
	err := json.Unmarshal([]byte(`{"why":"connection refused: its process is gone","unavailable":"on battery",
		"engine":{"why":"ask engine for /api/ps: dial tcp 127.0.0.1:11434: connect: connection refused"},
		"symptoms":[{"class":"model_fails","text":"the engine cannot run the model: model requires more system memory"},
			{"class":"model_fails","text":"the engine cannot run the model: error loading model"}],
		"models":[{"spread":"cannot run now: 2 GB are missing"},{"spread":"about 6 tokens a second"}],
		"loaded":[{"ps":{"size":7}}]}`), &n)
	if err != nil {
		t.Fatal(err)
	}
	got := [...]Cause{n.Cause, n.UnavailableCause, n.Engine.Cause, n.Symptoms[0].Cause, n.Symptoms[1].Cause}
	if want := [...]Cause{CauseRefused, CauseOnBattery, CauseRefused, CauseLacksMemory, CauseOther}; got != want {
		t.Errorf("the causes are %v, want %v", got, want)
	}
	if !n.Models[0].CannotRun || n.Models[1].CannotRun || n.Loaded[0].Size != 7 {
		t.Errorf("models %+v, loaded %+v", n.Models, n.Loaded)
	}
}

func TestASentenceBesideACauseIsNotRead(t *testing.T) {
	var n Node
	if err := json.Unmarshal([]byte(`{"engine":{"cause":"other","why":"status 403: the proxy refused"}}`), &n); err != nil {
		t.Fatal(err)
	}
	if n.Engine.Cause != CauseOther || n.Cause != "" {
		t.Errorf("the engine's cause is %q, the node's %q", n.Engine.Cause, n.Cause)
	}
}

func TestAnOlderNodesEngineThatContinuesIsKnownByTheOwnerOfItsModels(t *testing.T) {
	for v1, want := range map[string]Continuation{
		`{"owned_by":"vllm"}`: ByFlag, `{"owned_by":"sglang"}`: ByFlag, `{"id":"vllm","owned_by":"organization_owner"}`: ByRepeating, `7`: ByRepeating,
	} {
		var n Node
		err := json.Unmarshal([]byte(`{"engine":{"kind":"openai"},"models":[{"v1":`+v1+`}]}`), &n)
		if got := n.Engine.Can().Continues; err != nil || got != want {
			t.Errorf("%s: %s, want %s; %v", v1, got, want, err)
		}
	}
}
