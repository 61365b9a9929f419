package dialect

import (
	"strings"
	"testing"
)

func TestAResponseCanFailWithoutAMessage(t *testing.T) {
	c := &responsesCodec{}
	c.begun = true
	const want = `"error":{"code":"server_error","message":""}`
	if got := string(c.appendError(nil, 500, "")); !strings.Contains(got, want) {
		t.Errorf("got %s, want it to contain %s", got, want)
	}
}

func TestAResumedResponseAtItsLimitIsIncomplete(t *testing.T) {
	tracker := NewTracker(Responses, false)
	tracker.Follow([]byte(`data: {"type":"response.created","response":{"completed_at":null,"created_at":7,"incomplete_details":null}}` + "\n\n"))
	rest := NewContinuation(tracker, nil, nil, Generate, nil)
	if _, err := rest.Append(nil, Event{Text: []byte("a")}); err != nil {
		t.Fatal(err)
	}

	end := string(tracker.AppendEnd(nil, End{Reason: "length", Text: []byte("a")}))
	for _, want := range []string{"event: response.incomplete", `{"reason":"max_output_tokens"}`, `"completed_at":null`} {
		if !strings.Contains(end, want) {
			t.Errorf("got %s, want %s in it", end, want)
		}
	}
	if strings.Contains(end, `"completed"`) {
		t.Errorf("got %s, want no completed item", end)
	}
}
