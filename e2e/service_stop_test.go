package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestSystemdWaitsAsLongAsTheNode(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	c := newHome(t).newComputer("mini", 1)
	c.must(exec.Command("cp", binary, filepath.Join(c.tree, "dist", "under-test")))
	c.root("/dist/under-test install --engine none")

	// A second stands in for the unit's minute. The setting changes without another installation.
	const dropIn = "/etc/systemd/system/ollamamax.service.d"
	c.root("mkdir " + dropIn + `; printf '[Service]\nTimeoutStopSec=1\n' >` + dropIn + "/short.conf; systemctl daemon-reload")
	c.root(`echo "node: {stop_delay: 4s}" >>/etc/ollamamax/config.yaml; ollamamax config reload`)
	c.root("systemctl stop ollamamax")
	log := c.root("journalctl --sync; journalctl -u ollamamax")
	if result := c.root("systemctl show -P Result ollamamax"); result != "success\n" || !strings.Contains(log, "delay=4s") {
		t.Errorf("the result of the stop is %q:\n%s", result, log)
	}
}
