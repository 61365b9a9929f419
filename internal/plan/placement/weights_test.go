package placement_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

var weightsBlob = strings.Repeat("c", 64)

// onWeights says that the node's last model has weightsBlob, which is all of it but 1,000 bytes.
func onWeights(state cluster.BlobState) change {
	return func(n *cluster.Node) {
		m := &n.Models[len(n.Models)-1]
		m.Blob = weightsBlob[:12]
		n.Blobs = []cluster.Blob{{Digest: wrong, Size: 1, State: cluster.BlobWhole}, {Digest: weightsBlob, Size: m.Size - 1000, State: state}}
	}
}

func TestOnlyMissingFilesCount(t *testing.T) {
	type nodes = []*cluster.Node
	gpu, whole := oneGPU(24*gb, 24*gb), onWeights(cluster.BlobWhole)
	base := named("base:latest", wrong, 4*gb)
	holder := func(hardware change) *cluster.Node { return node("a", hardware, with(right), whole) }

	for name, c := range map[string]struct {
		replicas cluster.Replicas
		nodes    nodes
		want     []string
	}{
		"equal nodes":           {2, nodes{holder(server), node("b", server), node("c", server, base, whole)}, []string{"c"}},
		"an unreadable folder":  {2, nodes{holder(server), node("b", server), node("c", server, base, onWeights(cluster.BlobLocked))}, []string{"c"}},
		"damaged weights":       {2, nodes{holder(server), node("b", server), node("c", server, base, onWeights(cluster.BlobDamaged))}, []string{"b"}},
		"no blobs are reported": {2, nodes{holder(server), node("b", server), node("c", server, base)}, []string{"b"}},

		"only another node is fast": {2, nodes{holder(server), node("b", gpu), node("c", server, base, whole)}, []string{"b"}},
		"the holder is fast":        {2, nodes{holder(gpu), node("b", gpu), node("c", server, base, whole)}, []string{"c"}},
		"one fast node is enough": {
			3,
			nodes{holder(server), node("b", gpu), node("c", gpu), node("d", server, base, whole)},
			[]string{"b", "d"},
		},

		"a variant needs no room":      {2, nodes{holder(server), node("b", server, base, addedByUser, whole, disk(2*gb))}, []string{"b"}},
		"a small update needs no room": {2, nodes{holder(server), node("b", server, with(wrong), whole, disk(2*gb))}, []string{"b"}},
		"other weights need room":      {2, nodes{holder(server), node("b", server, with(wrong), disk(2*gb))}, nil},
		"the reserve stays free":       {2, nodes{holder(server), node("b", server, with(wrong), whole, disk(gb))}, nil},
	} {
		var got []string
		for _, a := range placement.Plan(placement.Config{}, withDiskReserve(gb, input(want(c.replicas), c.nodes...))) {
			got = append(got, string(a.Node))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the model goes to %v, want %v", name, got, c.want)
		}
	}
}
