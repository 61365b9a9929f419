package e2e

import (
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The Install workflow runs this script on GitHub's machines.
func TestTheSmokeScriptInstallsTestsAndUninstalls(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	c := newHome(t).newComputer("runner", 1)
	outputOf(t, "cp", "../tools/release/smoke.sh", filepath.Join(c.tree, "dist"))
	const smoke = "sh /dist/smoke.sh /dist llama3.2"
	c.refuses("root", smoke, "DISPOSABLE=1")
	c.refuses("root", "DISPOSABLE=1 "+smoke, "start Ollama")

	c.startOllama("llama3.2")
	before := c.files()
	t.Log(c.root("DISPOSABLE=1 " + smoke))
	if after := c.files(); after != before {
		t.Errorf("the script leaves files behind:\n%s", missing(after, before))
	}
}
