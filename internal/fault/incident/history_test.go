package incident

import (
	"reflect"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestHistoryHasOneRecordOfEachFault(t *testing.T) {
	type records = []cluster.Incident
	during := func(fromMinute, toMinute int64) cluster.Incident {
		ended := time.Unix(60*toMinute, 0)
		return cluster.Incident{ID: "x", Noticed: time.Unix(60*fromMinute, 0), Ended: &ended}
	}
	first, second, open := during(0, 1), during(20, 21), during(20, 0)
	open.Ended = nil
	for name, c := range map[string]struct{ own, others, want records }{
		"a clock is ahead":   {records{during(3, 4)}, records{first}, records{first}},
		"a witness was off":  {records{during(0, 600)}, records{first, second}, records{second, first}},
		"still open here":    {records{open}, records{first, second}, records{open, first}},
		"open on other node": {nil, records{open}, records{}},
	} {
		if got := History(c.own, c.others); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
