package placement_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// offerText returns the copies of an offer, and then the skipped models with their reasons.
func offerText(in placement.Input, request placement.OfferRequest) string {
	request.Models = placement.WithoutFailover(in.View)
	offer := placement.OfferFailover(placement.Config{}, withDiskReserve(2*gb, in), request)

	var parts []string
	for _, c := range offer.Copies {
		parts = append(parts, fmt.Sprintf("%s %s>%s %d GB", c.Model.Name, c.From.Name, c.To.Name, c.Size/gb))
		if c.SharesWith != "" {
			parts[len(parts)-1] += " with " + c.SharesWith
		}
	}
	for _, s := range offer.Skipped {
		parts = append(parts, fmt.Sprintf("not %s (%s)", s.Model, s.Why))
	}
	return strings.Join(parts, ", ")
}

func TestWhatAnOfferOfFailoverHas(t *testing.T) {
	type nodes = []*cluster.Node
	var unplaced cluster.Desired
	a := func(c ...change) *cluster.Node {
		return node("a", append(append([]change{with(right)}, c...), addedByUser)...)
	}
	z := named("z:latest", wrong, 4*gb)
	usedZ := func(n *cluster.Node) { n.LastUsed = []cluster.Use{{Name: "z:latest", At: now}} }
	changedZ := func(n *cluster.Node) { n.Models[1].ModifiedAt = now }
	manual := func(n *cluster.Node) { n.ManualModels = true }
	sharedWeights := func(n *cluster.Node) {
		n.Blobs = []cluster.Blob{{Digest: "cc", Size: 3 * gb, State: cluster.BlobWhole}}
		n.Models[0].Blob, n.Models[1].Blob = "cc", "cc"
	}
	failed := func(n *cluster.Node) {
		n.FailedFetches = []cluster.Fetch{{Name: "m:latest", State: cluster.CopyFailed, Reason: "the disk is full"}}
	}
	const overQuarter = "(b: the copies would take more than a quarter of its 20 GB of free disk space)"

	for name, c := range map[string]struct {
		placed cluster.Desired
		nodes  nodes
		want   string // a part of the text, or "" for none
	}{
		"both directions":             {unplaced, nodes{a(), node("b", z)}, "m:latest a>b 4 GB, z:latest b>a 4 GB"},
		"no models":                   {unplaced, nodes{node("a"), node("b")}, ""},
		"one node":                    {unplaced, nodes{a()}, ""},
		"both nodes have it":          {unplaced, nodes{a(), node("b", with(right))}, ""},
		"its twin is offline":         {unplaced, nodes{a(), node("b", with(right), condition(cluster.Dead))}, ""},
		"a cloud model":               {unplaced, nodes{node("a", named("m:cloud", right, 1)), node("b")}, ""},
		"the last used first":         {unplaced, nodes{a(z, usedZ), node("b", disk(20*gb))}, "z:latest a>b 4 GB, not m:latest " + overQuarter},
		"the last change first":       {unplaced, nodes{a(z, changedZ), node("b", disk(20*gb))}, "z:latest a>b 4 GB, not m:latest"},
		"an earlier offer":            {want(2, also("b")), nodes{a(z, usedZ), node("b", disk(20*gb))}, "not z:latest " + overQuarter},
		"shared weights":              {unplaced, nodes{a(z, sharedWeights), node("b", disk(20*gb))}, "m:latest a>b 4 GB, z:latest a>b 1 GB"},
		"shared weights, two targets": {unplaced, nodes{a(z, sharedWeights), node("b"), node("c")}, " 4 GB, z:latest a>b 1 GB with m:latest"},
		"two names":                   {unplaced, nodes{a(named("z:latest", right, 4*gb)), node("b")}, "m:latest a>b 4 GB, z:latest a>b 0 GB"},
		"another disk has room":       {unplaced, nodes{a(), node("b", disk(12*gb)), node("c", disk(16*gb))}, "m:latest a>c 4 GB"},
		"a full disk":                 {unplaced, nodes{a(), node("b", disk(1000))}, "not m:latest (b: needs 10"},
		"an unknown disk":             {unplaced, nodes{a(), node("b", disk(0))}, "not m:latest (b: reports no free disk space)"},
		"too little memory":           {unplaced, nodes{a(), node("b", memory(2*gb, 2*gb))}, "of memory, has"},
		"a manual node":               {unplaced, nodes{a(), node("b", manual)}, "not m:latest (b: " + cluster.ManualOnly},
		"no Ollama there":             {unplaced, nodes{a(), node("b", gatewayOnly)}, "not m:latest (b: has no engine)"},
		"one name, two models":        {unplaced, nodes{a(), node("b", with(wrong)), node("c")}, "not m:latest (a and b have different models"},
		"an offline holder":           {unplaced, nodes{a(condition(cluster.Dead)), node("b")}, "not m:latest (a has it, and is not available"},
		"a damaged model":             {unplaced, nodes{a(damaged), node("b")}, "not m:latest (its files on a are corrupted)"},
		"placed once":                 {want(1), nodes{a(), node("b")}, "not m:latest (its placement asks for one replica"},
		"placed twice":                {want(2), nodes{a(), node("b")}, "not m:latest (it is to be copied to b, which has not begun yet)"},
		"a failed copy":               {want(2), nodes{a(), node("b", failed)}, "not m:latest (the copy to b has failed: the disk is full)"},
	} {
		got := offerText(input(c.placed, c.nodes...), placement.OfferRequest{Replicas: 2})
		if !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAnOfferOfFailoverKeepsToTheSettingAndToTheAgreedNode(t *testing.T) {
	in := input(cluster.Desired{}, node("a", with(right)), node("b"), node("c"), node("full", disk(1000)))
	to := func(id cluster.NodeID) placement.OfferRequest {
		return placement.OfferRequest{Replicas: 2, Only: map[string]cluster.NodeID{"m:latest": id}}
	}

	for want, request := range map[string]placement.OfferRequest{
		"not m:latest (the setting models.replicas is 1)": {Replicas: 1},
		"m:latest a>b":              to("b"),
		"m:latest a>c":              to("c"),
		"not m:latest (full: needs": to("full"),
	} {
		if got := offerText(in, request); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
