package doctor

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// If a mixture of experts does not fit into VRAM, llama.cpp keeps experts in RAM, and copies them to the GPU for each batch of a prompt.
// Larger batches need fewer copies, but Ollama's are at most 1,024 tokens. The node does not set num_batch
// itself: the gain depends on the hardware, and each request that bypasses the node would reload the model.

const (
	largerBatch = 2048
	// batchModelfile is not named Modelfile, because the user may have one.
	batchModelfile = "batch.Modelfile"
	maxTagLength   = 80 // Ollama's limit
)

// plainName matches the names and addresses that need no quotes in a shell or a Modelfile.
var plainName = regexp.MustCompile(`^\w[\w./:-]*$`)

// suggestLargerBatch says how to create a tag with a larger batch for each mixture of experts whose weights exceed a node's VRAM.
func suggestLargerBatch(n *cluster.Node, nodes []*cluster.Node) []Finding {
	if !hasOnlyDiscreteGPUs(n) || n.Engine == nil || n.Engine.Condition != cluster.EngineReady {
		return nil
	}

	var names, commands []string
	for _, m := range modelsWithExpertsInRAM(n) {
		tag, isValid := largerBatchTag(m.Name)
		command, isPlain := commandToCreate(n, m.Name, tag)
		if isValid && isPlain && !isNameTaken(nodes, tag) {
			names = append(names, m.Name)
			commands = append(commands, "`"+command+"`")
		}
	}
	if len(names) == 0 {
		return nil
	}

	what := fmt.Sprintf("the experts of %s do not fit into %s of VRAM, so a larger batch would probably process long prompts faster",
		strings.Join(names, ", "), nominalSize(n.VRAM().Total))
	intro := "To try that with a new tag, which shares the model's files, run this " + whereToType(n) + ":"
	const trade = "A new tag generates a little more slowly, and its responses may differ slightly. " +
		"Use it in all clients, because Ollama reloads the model at each switch between its tags"

	lines := slices.Concat([]string{intro}, commands, []string{trade})
	return []Finding{{Where: n.Name, What: what, Remedy: strings.Join(lines, nextLine), Suggestion: true}}
}

// hasOnlyDiscreteGPUs reports whether the engine computes on GPUs, and each has VRAM of its own with a known size.
func hasOnlyDiscreteGPUs(n *cluster.Node) bool {
	isOtherKind := func(a cluster.Accelerator) bool {
		isDiscrete := !a.BuiltIn && !a.Unified && a.Memory.Total > 0
		return a.Works() && !isDiscrete
	}
	return n.VRAM().Total > 0 && !slices.ContainsFunc(n.Accelerators, isOtherKind)
}

// modelsWithExpertsInRAM returns the newest tag of each such model, unless one of its tags already has a num_batch.
func modelsWithExpertsInRAM(n *cluster.Node) (found []cluster.Model) {
	isSettled := map[string]bool{"": true} // by Model.Blob
	for _, m := range n.Models {
		if m.OwnBatch > 0 {
			isSettled[m.Blob] = true
		}
	}

	newestFirst := slices.Clone(n.Models)
	slices.SortStableFunc(newestFirst, func(a, b cluster.Model) int { return b.ModifiedAt.Compare(a.ModifiedAt) })
	for _, m := range newestFirst {
		if !isSettled[m.Blob] && hasExpertsInRAM(n, m) {
			isSettled[m.Blob] = true
			found = append(found, m)
		}
	}
	return found
}

// hasExpertsInRAM reports whether llama.cpp keeps experts of a model in RAM, whatever the context window and other programs take.
func hasExpertsInRAM(n *cluster.Node, m cluster.Model) bool {
	generatesOnOneNode := m.Spread == "" && !m.MLX() && !m.IsEmbedding()
	if !m.HasExperts || m.OwnGPULayers || !generatesOnOneNode {
		return false
	}

	// No batch size helps a model that exceeds the RAM too.
	shape := m.Shape()
	return shape.Weights-shape.InRAM > n.VRAM().Total && shape.Weights < n.ForModels().All.Total
}

// largerBatchTag returns the name of a model's new tag, and whether Ollama accepts it.
func largerBatchTag(name string) (string, bool) {
	colon := strings.LastIndexByte(name, ':')
	if colon < 0 {
		return "", false
	}

	tag := fmt.Sprint("b", largerBatch)
	if old := name[colon+1:]; old != "latest" {
		tag = old + "-" + tag
	}
	return name[:colon+1] + tag, len(tag) <= maxTagLength
}

// isNameTaken reports whether a node has a model of that name, which `ollama create` could replace.
func isNameTaken(nodes []*cluster.Node, name string) bool {
	return slices.ContainsFunc(nodes, func(n *cluster.Node) bool {
		_, has := n.Model(cluster.CanonicalModel(name))
		return has
	})
}

// whereToType names the shell for which commandToCreate writes.
func whereToType(n *cluster.Node) string {
	switch {
	case n.Engine.Contained:
		return "in a shell in Ollama's container on " + n.Name
	case n.OS == "windows":
		return "in PowerShell on " + n.Name
	}
	return "on " + n.Name
}

// commandToCreate returns a line that writes the Modelfile and creates the tag. It returns false if the node has reported a text
// that a shell would interpret.
func commandToCreate(n *cluster.Node, from, tag string) (string, bool) {
	system := n.OS
	create := "ollama create " + tag + " -f " + batchModelfile
	isPlain := plainName.MatchString(from)

	if site := n.Engine.Site; n.Engine.Contained {
		system = "linux"
	} else if site != nil && !hasUsualAddress(site) {
		create = cluster.WithOllamaHost(system, site.Address(), create)
		isPlain = isPlain && plainName.MatchString(site.Address())
	}

	parameter := fmt.Sprint("PARAMETER num_batch ", largerBatch)
	if system == "windows" {
		// Windows PowerShell 5 has no &&.
		return fmt.Sprintf("Set-Content %s 'FROM %s', '%s'; %s", batchModelfile, from, parameter, create), isPlain
	}
	return fmt.Sprintf(`printf 'FROM %%s\n%s\n' %s > %s && %s`, parameter, from, batchModelfile, create), isPlain
}

// hasUsualAddress reports whether the ollama command reaches an engine without OLLAMA_HOST. On port 11433, it does so through the node.
func hasUsualAddress(site *cluster.Site) bool {
	isLocalhost := slices.Contains([]string{"127.0.0.1", "localhost", "::1"}, site.Host)
	return isLocalhost && (site.Port == netx.OllamaPort || site.Port == netx.MovedOllamaPort)
}
