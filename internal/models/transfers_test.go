package models

// Transfers returns the models that are on their way to this node, without the failed copies.
func (m *Models) Transfers() []Transfer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.runningTransfers()
}
