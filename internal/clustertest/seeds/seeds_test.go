package seeds

import (
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
)

var pinned = exemption.New("pinned", "The seed has one thread and the search's GOGC.")

func TestOneSeed(t *testing.T) {
	One(t, "storm", func(t *testing.T, seed uint64) Reach {
		pinned.Applies(runtime.GOMAXPROCS(0) == 1 && debug.SetGCPercent(gcPercent) == gcPercent)
		if seed == 1 {
			t.Fatal("this seed fails")
		}
		return nil
	})
}

func TestManySeeds(t *testing.T) { Many(t, "storm", 0, nil) }

func TestASearchGoesOnAfterAFailedSeedAndCountsItsExemptions(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestManySeeds$", "-seeds=3", "-logs="+t.TempDir())
	cmd.Env = append(os.Environ(), "GOMAXPROCS=2", "GOGC=50")
	output, err := cmd.CombinedOutput()
	for _, want := range []string{"1 of 3 seeds failed", "3 pinned:"} {
		if err == nil || !strings.Contains(string(output), want) {
			t.Errorf("got %v and\n%s\nwant a failure with %q", err, output, want)
		}
	}
}
