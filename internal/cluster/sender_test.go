package cluster

import (
	"testing"
	"time"
)

func TestWhoCountsAsTheCreatorInAnUnaddressedCommand(t *testing.T) {
	v := NewView("a", time.Time{}, []*Node{{ID: "a"}, {ID: "b"}})
	for name, tc := range map[string]struct {
		creator, caller Caller
		want            bool
	}{
		"the same key":         {Caller{Key: "k", Unaddressed: true}, Caller{Key: "k", Unaddressed: true}, true},
		"a key on its port":    {Caller{Key: "k"}, Caller{Key: "k", Unaddressed: true}, true},
		"the same entry node":  {Caller{Key: "k"}, Caller{Key: "other", Unaddressed: true}, false},
		"no key at all":        {Caller{Unaddressed: true}, Caller{Unaddressed: true}, true},
		"no key, at a machine": {Caller{}, Caller{Unaddressed: true}, false},
		"no key, then a key":   {Caller{Unaddressed: true}, Caller{Key: "k", Unaddressed: true}, false},
		"a key, then no key":   {Caller{Key: "k", Unaddressed: true}, Caller{Unaddressed: true}, false},
		"the machine's user":   {Caller{Key: MachineKey}, Caller{Key: MachineKey, Unaddressed: true}, false},
	} {
		sender := v.SenderOf("a", tc.caller)
		created := Model{Creator: v.SenderOf("a", tc.creator).Creator}
		here := sender.MayChangeOnEntryNode(created.WithOrigin(CreatedHere))
		elsewhere := sender.MayReplace(created.WithOrigin(CreatedForPeer))
		if here != tc.want || elsewhere != tc.want {
			t.Errorf("%s: got %t on the entry node and %t elsewhere, want %t", name, here, elsewhere, tc.want)
		}
	}
}
