package gateway

import (
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/tidwall/gjson"
)

func TestATurnReachesTheEnginesNodeWhole(t *testing.T) {
	for _, owner := range []string{"", "k1"} {
		turn := &cluster.Turn{Owner: owner, Model: "mö \"del\"\n:latest", Bytes: 5000,
			Prefix: []cluster.Prefix{{Digest: 1 << 63, Bytes: 256, Inside: true}, {Digest: 2, Bytes: 4990}}}
		text := turnText(turn)
		if got := readTurn(text); !reflect.DeepEqual(got, turn) || strings.Map(printable, text) != text {
			t.Errorf("%q gives %+v", text, got)
		}
	}
	for _, text := range []string{"x", `"" "m" 5000 AAAA`, `"" "m" -1 AAAAAAAAAAAAAAAA`, `"" "m" 5000 ` + strings.Repeat("A", 5000)} {
		if got := readTurn(text); got != nil {
			t.Errorf("%.40q gives a turn", text)
		}
	}
}

func TestTheLoadBeforeARestoreKeepsTheModelForThePrompt(t *testing.T) {
	for keepAlive, want := range map[string]string{`"10m"`: `"10m"`, `-1`: `-1`, `0`: ``} {
		req := &request{route: &route{}}
		req.Path = "/api/chat"
		body := `{"model":"m","messages":[{"role":"user","content":"hi"}],"keep_alive":` + keepAlive + `}`
		if err := req.parse(httptest.NewRequest("POST", req.Path, nil), []byte(body), nil); err != nil {
			t.Fatal(err)
		}
		if load := req.loading(req.keptFields()...).body.Bytes(); gjson.GetBytes(load, "keep_alive").Raw != want {
			t.Errorf("with keep_alive %s the load is %s", keepAlive, load)
		}
	}
}
