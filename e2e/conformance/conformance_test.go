package conformance

import (
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// fact is something that Ollama does.
type fact struct {
	name     string
	releases releases
	machine  machine
	check    func(t *testing.T, o *ollama)
}

// releases says for which of the supported releases a fact holds.
type releases int

const (
	since041 releases = iota
	before041
	allReleases
)

func (r releases) include(version string) bool {
	return r == allReleases || (r == before041) == strings.HasPrefix(version, "0.40.")
}

// machine is the hardware of an Ollama, and its owner's settings.
type machine struct {
	vramMiB       int64 // 0 means that it has only a CPU
	contextLength int   // OLLAMA_CONTEXT_LENGTH; 0 leaves it unset
	numParallel   int   // OLLAMA_NUM_PARALLEL; 0 leaves it unset
}

// checkFacts checks each fact of a release on an Ollama of its own.
func checkFacts(t *testing.T, version string, start func(*testing.T, machine) *ollama) {
	for _, f := range slices.Concat(windowFacts, slotFacts, promptFacts, responseFacts) {
		if f.releases.include(version) {
			t.Run(f.name, func(t *testing.T) { f.check(t, start(t, f.machine)) })
		}
	}
}

func TestTheFakeEngineKeepsTheFacts(t *testing.T) {
	for _, version := range []string{enginetest.NewestVersion, enginetest.PreviousVersion} {
		t.Run(version, func(t *testing.T) {
			checkFacts(t, version, func(t *testing.T, m machine) *ollama { return startFake(t, m, version) })
		})
	}
}

func TestOllamaKeepsTheFacts(t *testing.T) {
	testenv.Tier(t, "parity")
	installed := install(t)
	t.Log("Ollama", installed.version)
	checkFacts(t, installed.version, installed.start)
}
