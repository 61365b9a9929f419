package window

// An engine reloads a model whenever two successive requests differ in their windows, and requests may overtake each other on their
// way to it. So a growth waits until the engine has responded to the earlier requests, as the reload would anyway. Later requests
// wait for the growth, and so do not try a window that turns out not to fit.

// growth is a reload with a larger window, from its Choice until other requests may rely on it.
type growth struct {
	ready chan struct{} // closed when no earlier Choice is open
	over  chan struct{}
}

// begin counts a Choice as open.
func (m *model) begin(c *Choice) {
	m.open++
	if c.Grows {
		m.growth = &growth{ready: make(chan struct{}), over: make(chan struct{})}
		c.growth, c.Ready = m.growth, m.growth.ready
		m.releaseIfAlone()
	}
}

// end undoes begin.
func (m *model) end(c Choice) {
	m.open--
	m.endGrowth(c)
	m.releaseIfAlone()
}

// releaseIfAlone lets a growth begin if its own Choice is the only open one. No other opens before the growth is over.
func (m *model) releaseIfAlone() {
	if m.growth != nil && m.open == 1 {
		close(m.growth.ready)
	}
}

// endGrowth lets later requests go on, if they wait for this Choice.
func (m *model) endGrowth(c Choice) {
	if c.growth != nil && c.growth == m.growth {
		close(m.growth.over)
		m.growth = nil
	}
}

// Sending reports that the prompt of a Choice is about to be sent. Unless that is the trial of its window, later requests may follow.
func (s *Sizer) Sending(c Choice) {
	if c.Grows && (c.MaySpill || !c.Untried) {
		s.mu.Lock()
		defer s.mu.Unlock()
		c.model.endGrowth(c)
	}
}
