package schedule

import (
	"reflect"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// turnOf returns a long prompt with one message for each digest.
func turnOf(caller string, digests ...uint64) *cluster.Claim {
	r := prompt(len(digests) * longPrompt)
	r.Caller = caller
	for i, digest := range digests {
		r.Prefix = append(r.Prefix, cluster.Prefix{Digest: digest, Bytes: (i + 1) * longPrompt})
	}
	return r
}

func TestAnExplanationConfirmsNoGuessOfAnotherUsersPrompt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), ready("a", "m"), ready("b", "m"))
		send := func(r *cluster.Claim) {
			lease, err := s.Acquire(t.Context(), r, nil)
			if err != nil {
				t.Fatal(err)
			}
			lease.Done(cluster.Outcome{})
		}
		const system, secret, wrong = 11, 22, 33
		send(turnOf("ann", system, secret))
		send(turnOf("bob", system))
		for _, caller := range []string{"bob", "eve"} {
			hit, miss := s.Explain(turnOf(caller, system, secret)), s.Explain(turnOf(caller, system, wrong))
			if !reflect.DeepEqual(hit.Candidates, miss.Candidates) {
				t.Errorf("%s guesses right:\n%+v\nand wrong:\n%+v", caller, hit.Candidates, miss.Candidates)
			}
		}
		if own := s.Explain(turnOf("ann", system, secret, wrong)).Candidates; own[0].Later == "" {
			t.Errorf("ann's own conversation is not recognized: %+v", own)
		}
	})
}

func TestAnExplanationShowsNoForkFromAnotherUsersConversation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const system, secret, wrong = 11, 22, 33
		s := twoHomes(t)
		takeTurn(t, s, turnOf("ann", system, secret), 0)
		takeTurn(t, s, turnOf("ann", system, secret, 1, 2), 0)
		takeTurn(t, s, turnOf("bob", system, 3), 0)
		hit, miss := s.Explain(turnOf("bob", system, secret, 4)), s.Explain(turnOf("bob", system, wrong, 4))
		if !reflect.DeepEqual(hit, miss) {
			t.Errorf("bob guesses right:\n%+v\nand wrong:\n%+v", hit, miss)
		}
	})
}
