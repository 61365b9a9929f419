package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// DescribeVersions reports each model that has different versions on different nodes, and which node serves which. This is not
// reported as a fault, because users may want it.
func DescribeVersions(nodes []*cluster.Node, models []api.Model) (findings []Finding) {
	v := cluster.NewView("", time.Time{}, slices.Clone(nodes))
	v.Desired = map[string]string{}
	for _, m := range models {
		if m.Desired != nil {
			v.Desired[cluster.CanonicalModel(m.Name)] = m.Desired.Digest
		}
	}

	names := map[string]bool{}
	for _, n := range nodes {
		for t := range n.Targets() {
			for _, m := range t.Models {
				names[cluster.CanonicalModel(m.Name)] = true
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(names)) {
		if versions := versionsOf(v.Holders(name)); len(versions) > 1 && !cluster.CloudModel(name) {
			what := "the nodes have different versions of " + name + ": " + strings.Join(versions, "; ") + ". " + whoServesWhich(v, name) +
				" Their responses may differ, so requests do not fail over to another machine's version. " +
				"To get the registry's version everywhere, run `ollamamax update " + name + "`. " +
				"To keep only one of your own, run `ollama rm " + name + "` on the machines with the others, and then `ollamamax place " +
				name + " --replicas 2`. To keep them all, give the other versions their own names"
			findings = append(findings, Finding{Where: "cluster", What: what})
		}
	}
	return findings
}

const shortDigest = 12

// whoServesWhich returns a sentence that says which version the clients of each node get.
func whoServesWhich(v *cluster.View, name string) string {
	const text = "Each of these nodes serves its version to its own clients"

	var others []string
	for _, n := range v.Nodes {
		if !slices.ContainsFunc(v.Holders(name), func(r cluster.Replica) bool { return r.Node == n }) {
			others = append(others, n.Name)
		}
	}
	chosen, _ := v.Chosen(name, "/api/tags")
	if len(others) == 0 || chosen.Digest == "" {
		return text + "."
	}
	return fmt.Sprintf("%s, and the clients of %s get %.*s.", text, strings.Join(others, ", "), shortDigest, chosen.Digest)
}

// versionsOf returns a text for each version of a model, such as "1a2b3c4d5e6f on pc, tower". Variants for other runners are one version.
func versionsOf(holders []cluster.Replica) (versions []string) {
	// firsts[i] is the first replica that has versions[i].
	var firsts []cluster.Replica
	for _, r := range holders {
		digest := r.Model.ModelDigest()
		i := slices.IndexFunc(firsts, func(first cluster.Replica) bool {
			sameDigest := digest != "" && (first.Is(digest) || r.Is(first.Model.ModelDigest()))
			return sameDigest || r.Model.IsKin(first.Model.Kin())
		})
		if i >= 0 {
			versions[i] += ", " + r.Name()
			continue
		}

		version := digest[:min(len(digest), shortDigest)]
		if digest == "" && r.Engine != nil {
			version = r.Engine.Called() + "'s version"
		}
		firsts = append(firsts, r)
		versions = append(versions, version+" on "+r.Name())
	}
	return versions
}
