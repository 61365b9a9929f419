//go:build unix

package lend

import (
	"strings"
	"syscall"
	"testing"

	"github.com/ollamamax/ollamamax/internal/mesh"
)

func TestAHeadNodeHearsThatItsServerIsGone(t *testing.T) {
	m := mesh.NewMemory()
	mini, studio := lender(t, m), node(t, m, "studio")
	for _, tc := range []struct {
		signal syscall.Signal
		want   string
	}{{syscall.SIGKILL, "exited"}, {syscall.SIGSTOP, "suspended"}} {
		loan := borrow(t, studio, "big", 3e9)
		mini.mu.Lock()
		pid := mini.loans["big"].pid
		mini.mu.Unlock()
		if err := syscall.Kill(pid, tc.signal); err != nil {
			t.Fatal(err)
		}
		<-loan.Lost
		if err := loan.Err(); !strings.Contains(err.Error(), tc.want) {
			t.Error(err)
		}
	}
	until(t, "the memory is free again", mini.Idle)
}
