package testenv

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestSampleOfATier is run by the next test, in a process of its own.
func TestSampleOfATier(t *testing.T) {
	tier := os.Getenv("SAMPLE_TIER")
	if tier == "" {
		t.Skip("only a sample")
	}
	Tier(t, tier, "ci")
}

func TestATestRunsInItsTiersAndAnUnknownTierFails(t *testing.T) {
	for _, tc := range []struct{ tier, wanted, want string }{
		{"browser", "browser", "--- PASS"},
		{"browser", "long,ci", "--- PASS"},
		{"browser", "", "--- PASS"},
		{"browser", "short", "left-to browser"},
		{"brwoser", "short", `no tier "brwoser"`},
		{"browser", "brwoser", `no tier "brwoser"`},
	} {
		cmd := exec.Command(os.Args[0], "-test.v", "-test.run", "SampleOfATier")
		cmd.Env = append(cmd.Environ(), "SAMPLE_TIER="+tc.tier, "OLLAMAMAX_TIERS="+tc.wanted)
		text, err := cmd.CombinedOutput()
		if fails := strings.HasPrefix(tc.want, "no tier"); !strings.Contains(string(text), tc.want) || (err != nil) != fails {
			t.Errorf("a test of %q with the tiers %q: got %q (%v), want %q", tc.tier, tc.wanted, text, err, tc.want)
		}
	}
}
