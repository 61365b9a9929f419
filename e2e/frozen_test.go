package e2e

import (
	"bufio"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestANodeThatFreezesForSomeSecondsKeepsItsResponses stops a node's process, as if the machine swapped or was suspended. Its kernel still
// accepts data.
func TestANodeThatFreezesForSomeSecondsKeepsItsResponses(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	const still = 5 * time.Second
	patient := configured(t, "gateway: {stall: {floor: 1m, ceiling: 2m}}\n") // so that only the nodes judge each other
	a, b := fakeMember(t, "a"), fakeWithModel(t, "b", "m", "-token-gap", "50ms")
	for _, m := range []*member{a, b} {
		m.args = append(m.args, "--config", patient)
	}
	c := form(t, a, b)
	for _, through := range c { // the one waits for the other, and the other for its own client
		t.Run("asked through "+through.name, func(t *testing.T) {
			resp, err := client.Post(through.url+"/api/generate", "application/json", strings.NewReader(`{"model":"m","prompt":"x","options":{"num_predict":100}}`))
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			lines := bufio.NewScanner(resp.Body)
			for range 10 {
				if !lines.Scan() {
					t.Fatal("no beginning")
				}
			}
			b.freeze(t)
			time.Sleep(still)
			seen := condition(t, a, "b")
			if err := b.signal(syscall.SIGCONT); err != nil {
				t.Fatal(err)
			}
			last, n := "", 10
			for ; lines.Scan(); n++ {
				last = lines.Text()
			}
			if !strings.Contains(last, `"done":true`) || n < 100 {
				t.Errorf("the answer ended after %d records with %q, %v", n, last, lines.Err())
			}
			if seen != cluster.Suspect {
				t.Errorf("a node that had been still for %v is %s", still, seen)
			}
			if by, n := resumes(t, through); n != 0 {
				t.Errorf("the answer was begun again: %v", by)
			}
			c.settled(t)
			if text := fmt.Sprint(a.output, b.output); strings.Contains(text, "node is dead") {
				t.Error("one of the nodes took the other for dead")
			}
		})
	}
}
