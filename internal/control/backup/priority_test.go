package backup

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestOnlyAPriorityNeedsTheNewFormatsAndItSurvivesARestore(t *testing.T) {
	for _, tc := range []struct {
		priority                  cluster.Priority
		rights                    string
		backupFormat, stateFormat int
	}{
		{cluster.Normal, "role user", 1, 8},
		{cluster.Low, "role user, low priority", 2, 9},
	} {
		create := key("night", cluster.RoleUser)
		create.CreateKey.Key.Priority = tc.priority
		text, _ := json.Marshal(Of(must(t, clusterOf("old"), create), now, true))
		b, err := Read(bytes.NewReader(text))
		if err != nil || b.Format != tc.backupFormat {
			t.Fatalf("%v: a backup of format %d, %v", tc.priority, b.Format, err)
		}
		commands, _ := restore(b, clusterOf("new"))
		stored, _ := must(t, clusterOf("new"), commands...).Encode()
		var head struct{ Format int }
		if err := json.Unmarshal(stored, &head); err != nil || head.Format != tc.stateFormat || commands[0].Format() != tc.stateFormat {
			t.Errorf("%v: a State of format %d, a command of format %d, %v", tc.priority, head.Format, commands[0].Format(), err)
		}
		if (create.Format() == 9) != (tc.stateFormat == 9) {
			t.Errorf("%v: the key needs format %d", tc.priority, create.Format())
		}
		if after, err := cluster.DecodeState(stored); err != nil || Rights(after.Keyless["night"]) != tc.rights {
			t.Errorf("%v: %s, %v", tc.priority, stored, err)
		}
	}
}
