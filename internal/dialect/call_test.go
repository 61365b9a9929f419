package dialect

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestEventsCarryTheCallsOfRealEngines(t *testing.T) {
	n := 0
	for _, c := range captures(t) {
		var id, name, arguments string
		tracker := NewTracker(c.form, false)
		for _, rec := range split(t, c.form, c.stream) {
			for _, call := range tracker.Follow(rec).Calls {
				if name == "" {
					id, name = Unescape(call.ID), Unescape(call.Name)
				}
				arguments += Unescape(call.Arguments) + string(call.Object)
			}
		}
		if !tracker.calledTool {
			continue
		}
		n++
		var got map[string]string
		err := json.Unmarshal([]byte(arguments), &got)
		if err != nil || id == "" || name != "get_weather" || !cmp.Equal(got, map[string]string{"city": "Köln", "unit": "<C>"}) {
			t.Errorf("%s: call %q of %q with %s: %v", c.name, id, name, arguments, err)
		}
	}
	if n < 8 {
		t.Errorf("%d captures have calls", n)
	}
}
