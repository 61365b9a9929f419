package storm_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// The storm is only as good as its readers.
func TestTheReadersNoticeARecordThatIsLostOrRepeated(t *testing.T) {
	engine := enginetest.New(enginetest.Config{Models: []enginetest.Model{{Name: "m", Thinking: true, Tools: true}}, Length: 14})
	for _, route := range []string{chatRoute, generateRoute, chatCompletionsRoute, messagesRoute, responsesRoute} {
		r := request{route: route, model: "m", stream: true, limit: 14}
		if route != generateRoute {
			r.tools, r.calls = true, 1
		}
		body := askDirectly(engine, http.MethodPost, route, r.body()).Body.String()
		want, err := readStream(route, body)
		if err != nil || !want.succeeded() || want.thinking == "" || want.text == "" || len(want.calls) != r.calls {
			t.Fatalf("%s: %+v, %v", route, want, err)
		}
		records := slices.Collect(strings.Lines(body))
		if formats[route].events {
			records = strings.SplitAfter(body, "\n\n")
			records = records[:len(records)-1]
		}
		for i, record := range records {
			for how, changed := range map[string][]string{
				"lost":     slices.Delete(slices.Clone(records), i, i+1),
				"repeated": slices.Insert(slices.Clone(records), i, record),
			} {
				got, err := readStream(route, strings.Join(changed, ""))
				if err == nil && got.succeeded() && got.equals(want) && got.output == want.output {
					t.Errorf("%s: it goes unnoticed that %q is %s", route, record, how)
				}
			}
		}
	}
}
