package node

import (
	"os"
	"path/filepath"

	"github.com/shirou/gopsutil/v4/sensors"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/signals"
	"github.com/ollamamax/ollamamax/internal/member"
)

func (n *Node) newSignals() *signals.Watch {
	return signals.New(signals.Deps{
		Engine: func() signals.Engine {
			now := n.engine.Status()
			return signals.Engine{Engine: now.Engine, Loaded: now.Loaded, Busy: !n.engine.Idle() && !n.engine.Hangs(), Crashes: n.engine.Crashes(), Ended: n.engine.Ended()}
		},
		Machine: func() cluster.Machine { return n.machine.Latest() }, Root: os.DirFS("/"),
		Temperatures: sensors.TemperaturesWithContext, Changed: n.touch,
		OpenForWriting: func() error {
			file, err := os.OpenFile(filepath.Join(n.cfg.Node.DataDir, member.IdentityFile), os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			return file.Close()
		},
	})
}
