package join

import (
	"errors"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAProofCountsOnlyBetweenItsTwoMachines(t *testing.T) {
	const ours Secret = "one"
	request := func(s Secret) Request { return Request{Name: "n", Proof: s.proof("request", "new", "old", "n")} }
	if err := ours.Check(request(ours), "new", "old"); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		has              Secret
		r                Request
		newcomer, member cluster.NodeID
	}{
		"another secret":      {ours, request("two"), "new", "old"},
		"both have no secret": {"", request(""), "new", "old"},
		"an empty proof":      {ours, Request{Name: "n", Proof: []byte{}}, "new", "old"},
		"another newcomer":    {ours, request(ours), "third", "old"},
		"another member":      {ours, request(ours), "new", "third"},
		"another name":        {ours, Request{Name: "m", Proof: request(ours).Proof}, "new", "old"},
		"an answer's proof":   {ours, Request{Name: "n", Proof: ours.Sign(Response{}, "new", "old", "n").Proof}, "new", "old"},
	} {
		if err := c.has.Check(c.r, c.newcomer, c.member); !errors.Is(err, ErrOtherSecret) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
