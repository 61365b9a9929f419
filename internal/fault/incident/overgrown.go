package incident

import "strings"

const movedToCPU = " was moved partly to the CPU: "

// blameGrownWindow replaces the cause of a slow engine if its node has moved one of the slow models to the CPU itself.
func (w *words) blameGrownWindow(f *finding, facts Facts) {
	node := facts.View.Node(f.Machines[0].ID)
	for _, model := range f.Models {
		if l, _ := node.RunnerOf(model); l.Overgrown != nil {
			w.cause = shortName(model) + movedToCPU + l.Overgrown.Cause(l.ContextLength)
			w.advice = l.Overgrown.Remedy()
			return
		}
	}

	// The incident outlasts the window, so it keeps this cause.
	if open := facts.Open[f.ID]; open != nil && strings.Contains(open.Cause, movedToCPU) {
		w.cause = open.Cause
		w.advice = open.Advice
	}
}
