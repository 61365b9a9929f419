package doctor

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
)

func TestTheWarningOfAnOnlyCopyHasItsCommand(t *testing.T) {
	on := []api.Replica{{Node: "pc", Size: 4_900_000_000}}
	large := api.Model{Name: "large:latest", Replicas: on}
	if got := WarnOfOnlyCopies([]api.Model{large}); got != "" {
		t.Errorf("without an only copy: %s", got)
	}
	const want = "WARN  cluster: one model has only one copy, and cannot answer while its machine is off.\n" +
		"      `ollamamax place llama3:8b --replicas 2` copies 4.9 GB from pc.\n" +
		"      With --replicas 1, a model keeps its one copy and gets no warning.\n"
	if got := WarnOfOnlyCopies([]api.Model{large, {Name: "llama3:8b", Replicas: on, OnlyCopy: true}}); got != want {
		t.Errorf("the doctor says:\n%s", got)
	}
}
