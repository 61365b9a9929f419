package gateway

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

func TestASearchThatATranslationWouldDropPrefersTheChosenEngine(t *testing.T) {
	for tools, want := range map[string]cluster.Accepts{
		`[{"name":"f"}]`: cluster.AnyEngine,
		`[{"type":"web_search","external_web_access":false}]`: cluster.AnyEngine,
		`[{"name":"f"},{"type":"web_search_20250305"}]`:       cluster.ChosenFirst,
		`[{"type":"tool_search"}]`:                            cluster.ChosenFirst,
	} {
		req := mustParse(t, dialect.MessagesRoute, `{"model":"m","messages":[{}],"tools":`+tools+`}`)
		if got := req.accepts(); got != want {
			t.Errorf("%s accepts %v, want %v", tools, got, want)
		}
	}
}
