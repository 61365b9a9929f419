package placement_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func TestAModelThatFitsNoDiskIsRefusedInOneSentence(t *testing.T) {
	choose := func(w cluster.Desired, nodes ...*cluster.Node) error {
		_, _, err := placement.Choose(placement.Config{}, withDiskReserve(gb, input(w, nodes...)), w, 40*gb, nil)
		return err
	}
	a, b, off := node("a", disk(20*gb)), node("b", disk(60*gb), memory(8*gb, gb)), node("c", condition(cluster.Dead))
	const text = "no available node has enough disk space for M (40.0 GB): b comes closest, with 60.0 GB free of the 81.0 GB that the download needs; " +
		"free up 21.0 GB there, or choose a smaller model"
	for _, replicas := range []cluster.Replicas{2, cluster.EveryNode} {
		// ErrContradiction would add the advice to ask for fewer replicas.
		if err := choose(want(replicas), a, b, off); !errors.Is(err, cluster.ErrTooLarge) || errors.Is(err, cluster.ErrContradiction) || err.Error() != text {
			t.Errorf("%v replicas: %v", replicas, err)
		}
	}
	if err := choose(want(1), a, node("b", memory(8*gb, gb))); err == nil || !strings.Contains(err.Error(), "b: needs 37.3 GiB of memory") {
		t.Errorf("one node has the disk space: %v", err)
	}
	if err := choose(want(1, only("a")), a, node("b")); err == nil || !strings.Contains(err.Error(), "a: needs 81.0 GB of disk space") {
		t.Errorf("a named node: %v", err)
	}
}
