package gateway

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// prefixOf returns the digests that a new gateway gives a body.
func prefixOf(t *testing.T, body string) []cluster.Prefix {
	t.Helper()
	req := mustParse(t, "/v1/messages", body)
	return newGateway(t, inOrder{}, testNodes("a"), nil).prefix(req)
}

func TestAllGatewaysGetTheSameDigestsWhateverTheBillingBlockSays(t *testing.T) {
	body := func(bill int, rules string) string {
		return fmt.Sprintf(`{"model":"m","system":[{"type":"text","text":"x-anthropic-billing-header: cch=%d;"},{"type":"text","text":%q}],
			"messages":[{"role":"user","content":"hello"}]}`, bill, strings.Repeat(rules, 100))
	}
	first := prefixOf(t, body(1, "abc"))
	if len(first) != 3 || !first[0].Inside || first[1].Inside || first[2].Inside {
		t.Fatalf("want two pieces of the rules, and the message: %v", first)
	}
	if second := prefixOf(t, body(2, "abc")); !slices.Equal(first, second) {
		t.Errorf("%v, then %v", first, second)
	}
	if other := prefixOf(t, body(1, "abd")); other[2].Digest == first[2].Digest {
		t.Error("other rules give the same digest")
	}
}
