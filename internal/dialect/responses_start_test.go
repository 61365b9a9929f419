package dialect

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

func TestAResponseRepeatsOnlyABoundedPartOfItsRequest(t *testing.T) {
	request := `{"instructions":"` + strings.Repeat("a", maxEchoed) + `","temperature":0.25}`
	response := string(newResponse(responseStart{Request: rawjson.Value(request)}))
	if !strings.Contains(response, `"instructions":null`) || !strings.Contains(response, `"temperature":0.25`) {
		t.Errorf("%.500s", response)
	}
}
