package settings

import (
	"strings"
	"testing"
)

func TestANodeThatCannotReadAValueIsToldToUpgrade(t *testing.T) {
	ignored := map[string]string{"schedule.background_work": "unknown setting schedule.background_work"}
	found := conflicts(nil, []Report{{Node: "attic", Ignored: ignored}})
	if len(found) != 1 || !strings.Contains(found[0].Remedy, "upgrade") {
		t.Errorf("got %v", found)
	}
}
