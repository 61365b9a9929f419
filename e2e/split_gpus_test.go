package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/split/lend"
)

// twoGPUs is a ggml-rpc-server with two GPUs, which have room for two layers and for one. The real program computes for each of them, with
// one device on the CPU. The arguments are the file for the names of the used devices, and the real program.
const twoGPUs = `#!/bin/sh
if [ "$2" = "?" ]; then
	echo "  CUDA0: NVIDIA GeForce RTX 3060 (8192 MiB, 1032 MiB free)"
	echo "  CUDA1: NVIDIA GeForce RTX 3060 (8192 MiB, 1040 MiB free)"
	echo "  CPU: Some Processor (8192 MiB, 8192 MiB free)"
	exit 1
fi
echo "$8" >%q
exec %q "$1" "$2" "$3" "$4" --threads 1 --device "$(echo "$8" | sed 's/CUDA./CPU/g')"
`

func TestAModelSplitOverALendersTwoGPUsAndCPUGeneratesTheSameText(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	needsLending(t)
	dir := t.TempDir()
	used := filepath.Join(dir, "used")
	program, err := filepath.Abs(lend.Find(newest(t)))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "ggml-rpc-server"), fmt.Appendf(nil, twoGPUs, used, program), 0o700)
	}
	if err != nil {
		t.Fatal(err)
	}
	a, b := realMember(t, "a"), fakeMember(t, "b")
	a.args = append(a.args, "--config", configured(t, "engine: {memory: 76MB}\nmodels: {"+quietModels+"}\n"+unfrozen)) // no room for a layer
	b.args = append(b.args, "--config", configured(t, smallMachine(300e6, 500e6, quietModels)))
	b.env = append(b.env, "PATH="+dir+":/usr/bin:/bin")
	c := &splitCluster{testCluster: testCluster{a, b}}
	form(t, a, b)
	create(t, a.engineURL(), "big", filepath.Join(engineDir(t), "noise.gguf"))
	c.readWhole(t, a)
	eventually(t, "all know the model and the lender", func() bool {
		head, lends := nodeOf(t, b, "a"), nodeOf(t, a, "b").Lends
		return len(head.Models) == 1 && head.Models[0].Footprint != nil && lends != nil && lends.Free > 0 && lends.GPUs == 2
	})
	c.split(t)
	if text, problem, _ := c.read(t, a, nil); text != c.whole || problem != "" {
		t.Errorf("split: %q %s\nwhole: %q", text, problem, c.whole)
	}
	if devices, _ := os.ReadFile(used); strings.TrimSpace(string(devices)) != "CUDA1,CUDA0,CPU" {
		t.Errorf("the lender computes on %q", devices)
	}
}
