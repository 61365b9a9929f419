package backup

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAPrioritySurvivesARestore(t *testing.T) {
	for priority, rights := range map[cluster.Priority]string{cluster.Normal: "role user", cluster.Low: "role user, low priority"} {
		create := key("night", cluster.RoleUser)
		create.CreateKey.Key.Priority = priority
		text, _ := json.Marshal(Of(must(t, clusterOf("old"), create), now, true))
		b, err := Read(bytes.NewReader(text))
		if err != nil {
			t.Fatalf("%v: %v", priority, err)
		}

		commands, _ := restore(b, clusterOf("new"))
		stored, _ := must(t, clusterOf("new"), commands...).Encode()
		if after, err := cluster.DecodeState(stored); err != nil || Rights(after.Keyless["night"]) != rights {
			t.Errorf("%v: %s, %v", priority, stored, err)
		}
	}
}
