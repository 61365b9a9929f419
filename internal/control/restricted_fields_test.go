package control

import (
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAKeyForSomeModelsSeesTheNodeFieldsThatNameNoModel(t *testing.T) {
	n := &cluster.Node{StateFormat: 10, Incarnation: 2}
	n.HandsOff, n.Engine = true, &cluster.Engine{Ours: true, Folder: true}
	n.Models = []cluster.Model{{Name: "llama3", Placed: true, Footprint: &cluster.Footprint{PerToken: 7}}}
	if got, want := string(marshal(nodeFor(ann, n).EngineState.Models)), string(marshal(n.Models)); got != want {
		t.Errorf("her model is %s, want %s", got, want)
	}
	got := nodeFor(ann, n)
	if got.StateFormat != 10 || got.Incarnation != 2 || !got.HandsOff || !got.Engine.Ours || !got.Engine.Folder {
		t.Errorf("the node is %s", marshal(got))
	}
}

func TestAKeyForSomeModelsSeesThatTheKVCacheIsOn(t *testing.T) {
	for trouble, want := range map[string]string{"": "", "secret:latest cannot be restored": reasonHidden} {
		got := nodeFor(ann, &cluster.Node{PromptCache: &cluster.PromptCache{Files: 2, Trouble: trouble}}).PromptCache
		if got == nil || got.Files != 2 || got.Trouble != want {
			t.Errorf("with the trouble %q, the cache is %+v", trouble, got)
		}
	}
}

// The records have a value in every field, so a field that is added later must be copied, or be named here as hidden.
func TestAKeyForSomeModelsSeesEveryFieldOfItsOwnRequests(t *testing.T) {
	entry, usage, request := complete[api.HistoryEntry](), complete[api.Usage](), complete[api.Request]()
	request.Caller = ann.User
	withoutError := request
	withoutError.Error = reasonHidden

	for name, tc := range map[string]struct{ sent, want any }{
		"history":  {api.History{Entries: []api.HistoryEntry{entry}}, api.History{Entries: []api.HistoryEntry{entry}}},
		"usage":    {api.UsageList{Usage: []api.Usage{usage}}, api.UsageList{Usage: []api.Usage{usage}}},
		"requests": {api.Requests{Requests: []api.Request{request}}, api.Requests{Requests: []api.Request{withoutError}}},
	} {
		got, _ := shownTo(ann, tc.sent)
		if diff := cmp.Diff(tc.want, got); diff != "" {
			t.Errorf("her %s (-want +got):\n%s", name, diff)
		}
	}
}

func TestAKeyForSomeModelsDoesNotSeeHowLongOthersPromptsAre(t *testing.T) {
	request := complete[api.Request]()
	request.Caller = "bob"

	got := requestsFor(ann, []api.Request{request})[0]
	if got.Timings != nil || got.Restored != nil {
		t.Errorf("bob's request has the timings %+v and the restored prompt %+v, want neither", got.Timings, got.Restored)
	}
}

// complete returns a record about ann's model in which no field is zero.
func complete[T any]() T {
	record := filled[T]("llama3")
	fillNumbers(reflect.ValueOf(&record).Elem())
	return record
}

func fillNumbers(v reflect.Value) {
	switch {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(noon))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt() || v.CanUint() || v.CanFloat():
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	case v.Kind() == reflect.Pointer:
		fillNumbers(v.Elem())
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			fillNumbers(v.Field(i))
		}
	}
}
