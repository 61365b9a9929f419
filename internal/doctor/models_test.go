package doctor

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestTheDoctorNamesAModelThatDiffersBetweenMachines(t *testing.T) {
	holder := func(name string, kind cluster.EngineKind, models ...cluster.Model) *cluster.Node {
		engine := &cluster.Engine{Kind: kind, Abilities: abilitytest.Of(kind), Condition: cluster.EngineReady}
		return &cluster.Node{
			ID: cluster.NodeID(name), Name: name, Condition: cluster.Alive, State: cluster.Active,
			Engine: engine, Models: models,
		}
	}
	same := cluster.Model{Name: "same", Digest: "9"}
	var said []string
	for _, f := range DescribeVersions([]*cluster.Node{
		holder("a", cluster.Ollama, same, cluster.Model{Name: "m", Digest: "1"}, cluster.Model{Name: "q", Digest: "3"}),
		holder("b", cluster.Ollama, same, cluster.Model{Name: "M:latest", Digest: "2"}, cluster.Model{Name: "q", Digest: "4", Runner: cluster.MLX}),
		holder("c", cluster.Ollama, cluster.Model{Name: "m", Digest: "1"}),
		holder("d", cluster.LlamaServer, cluster.Model{Name: "m", Size: 7}),
		holder("e", cluster.Ollama),
	}, []api.Model{{Name: "m:latest", Desired: &api.Desired{Digest: "2"}}}) {
		if strings.HasPrefix(f.What, "the nodes have different versions of") && !f.Problem() {
			said = append(said, f.What)
		}
	}
	const want = "the nodes have different versions of m:latest: 1 on a, c; 2 on b; llama-server's version on d. " +
		"Each of these nodes serves its version to its own clients, and the clients of e get 2."
	if len(said) != 1 || !strings.HasPrefix(said[0], want) {
		t.Errorf("the doctor says %q, want one finding that begins with %q", said, want)
	}
}
