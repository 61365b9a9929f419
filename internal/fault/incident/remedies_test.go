package incident

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestARemedyNamesOnlyCommandsOfItsSystem(t *testing.T) {
	commands := []string{"systemctl", "launchctl", "Restart-Service", "docker restart", "taskbar", "menu bar", "nvidia"}
	for _, tc := range []struct {
		os           string
		contained    bool
		engine, node string
	}{
		{"linux", false, "systemctl", "systemctl"},
		{"linux", true, "docker restart", "systemctl"},
		{"darwin", false, "menu bar", "launchctl"},
		{"windows", false, "taskbar", "Restart-Service"},
		{"windows", true, "docker restart", "Restart-Service"},
		{"", false, "systemctl", "systemctl"}, // the system is unknown; the words say that this is for Linux
	} {
		for class, want := range map[cluster.FaultClass]string{
			cluster.EngineCrashed: tc.engine, cluster.EngineFrozen: tc.engine, cluster.OffGPU: tc.engine, cluster.NodeDead: tc.node, cluster.GPULost: "",
		} {
			w := newWorld("self", "b", "c")
			b := w.node("b")
			b.OS, b.Engine.Contained, b.Engine.Condition = tc.os, tc.contained, cluster.EngineDown
			b.Accelerators = []cluster.Accelerator{{Maker: cluster.AMD, Use: cluster.Used}}
			if symptom(b, class, ""); class == cluster.NodeDead {
				b.Condition, b.Cause = cluster.Dead, cluster.CauseRefused
			}
			w.pass(10 * time.Second)
			i := w.book.list()[0]
			for _, command := range commands {
				if i.Class != class || i.Advice == "" || strings.Contains(i.Advice, command) != (command == want) {
					t.Errorf("%s on %q, in a container: %v: %s: %s", class, tc.os, tc.contained, i.Class, i.Advice)
					break
				}
			}
		}
	}
}
