package dialect

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

func TestOnlyTheOptionsForWhichOllamaReloadsAModelBelongToItsRunner(t *testing.T) {
	for options, want := range map[string]string{
		`{"num_batch":1024,"temperature":0}`: `{"num_batch":1024}`,
		`{"num_batch":null,"num_gpu":-1}`:    "",
		`{"draft_num_predict":4}`:            "",
	} {
		if got := string(RunnerOptions(rawjson.Value(options))); got != want {
			t.Errorf("RunnerOptions(%s) = %q, want %q", options, got, want)
		}
	}
}
