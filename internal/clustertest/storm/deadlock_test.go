package storm_test

// checkDeadlocks requires that no Ollama has deadlocked. Ollama alone can, but here every request reaches it through a node.
func (s *storm) checkDeadlocks() {
	for _, m := range s.members {
		for _, d := range m.Engine.Deadlocks() {
			s.t.Errorf("at %s, a keep_alive has deadlocked the Ollama of %s: %+v", clock(d.Began), m.name, d)
		}
	}
}
