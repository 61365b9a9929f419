package parity

import "fmt"

// This file is the invariant that no original changes or goes. It knows only the commands that were typed, and has no exemption.
// A command that is sent to a machine, `place --remove` and `rm --everywhere` call machine.put or machine.remove.

// original is what a user has put on a machine.
type original struct {
	digest    string
	mayBecome string // after an update or an operator's pull for the cluster
}

// allowNewVersion lets the registry's current version replace each original whose files the registry still has.
func (h *home) allowNewVersion(name string) {
	for _, m := range h.machines {
		if o, exists := m.originals[name]; exists && !h.registry.isCreated(name, o.digest) {
			m.originals[name] = original{o.digest, h.registry.current(name)}
		}
	}
}

func (h *home) judgeOriginals(seen holdings) (wrong []finding) {
	for _, m := range h.engines() {
		for name, o := range m.originals {
			if got := seen[m][name]; got == "" || got != o.digest && got != o.mayBecome {
				detail := fmt.Sprintf("%s on %s is %s, want %s", name, m, h.label(name, got), h.label(name, o.digest))
				wrong = append(wrong, finding{originalLost, detail})
			}
		}
	}
	return wrong
}

// noteOriginals ends the leave to replace an original, unless its machine has yet to hear of that.
func (h *home) noteOriginals(seen holdings) {
	for _, m := range h.machinesWith(h.hasQuorum) {
		for name := range m.originals {
			m.originals[name] = original{digest: seen[m][name]}
		}
	}
}
