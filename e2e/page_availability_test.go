package e2e

import (
	"strconv"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The script takes tower, the voter, out of service in one way after the other. With OLLAMAMAX_SHOTS=DIR it saves the views.
func TestTheViewsOfModelsAndNodesAgreeWithTheCluster(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()

	// No registry responds, and no copy ends before the test does.
	settings := `bandwidth: 65536, mirror: "http://` + freeAddr(t) + `"}` + "\nnode: {always_on: true}\nschedule: {aliases: {helper: [Alpha]}"
	tower, ofTower := folderMember(t, "tower", settings)
	studio, ofStudio := folderMember(t, "studio", settings)
	write(t, ofTower, "alpha", 32<<20, 1)
	write(t, ofTower, "beta", 32<<20, 2)
	write(t, ofStudio, "gamma", 32<<20, 3)
	write(t, ofTower, "both", 2000, 4)
	write(t, ofStudio, "both", 2000, 4)
	form(t, tower, studio)

	browseAsOwner(t, studio, "availability.mjs", "TOWER="+strconv.Itoa(tower.Process.Pid), "ENGINE="+strconv.Itoa(tower.fake.Process.Pid),
		"PROVIDER="+startFake(t, "-model", "beta"))
}
