package engine

import (
	"fmt"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAModelDraftsUnlessItsModelfileTurnsThatOff(t *testing.T) {
	const info = `{"general.architecture":"a","a.block_count":5,"a.attention.head_count":4,"a.attention.key_length":64,"a.nextn_predict_layers":1}`
	for parameters, want := range map[string]bool{"": true, "draft_num_predict 3": true, "draft_num_predict 0": false} {
		footprint := footprintOf(fmt.Appendf(nil, `{"parameters":%q,"model_info":%s}`, parameters, info))
		if got := footprint.Draft == cluster.DraftMTP; got != want {
			t.Errorf("with the parameters %q, the model drafts: got %t, want %t", parameters, got, want)
		}
	}
}
