package view

import "github.com/ollamamax/ollamamax/internal/cluster"

// migrateOriginals corrects an entry that 0.10.0 or an earlier release has saved. Those releases marked a model that a user had pulled
// or created on the node as managed too, although it is an original.
func migrateOriginals(entry *cluster.Node) {
	for i := range entry.Models {
		m := &entry.Models[i]
		m.Placed = m.Placed && !m.Asked && !m.Made
		m.Asked = false
		m.Made = false
	}
}
