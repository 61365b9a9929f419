package cluster

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// ManualOnly says why a node with ManualModels refuses a change. The text follows the node's name.
const ManualOnly = "has models.manual set, so only a command on that machine changes its models"

// TakesChangesFrom reports whether a command that has entered on the node entry may add, replace or delete models on n.
func (n *Node) TakesChangesFrom(entry NodeID) bool { return !n.ManualModels || n.ID == entry }

// ManualError returns the error of a change that the named node refuses because of models.manual.
func ManualError(node string) error { return Explained(ErrNotAllowed, node+" "+ManualOnly) }

// WritesModels reports whether a request on a path adds, replaces or deletes a model, or is a part of a command that does.
func WritesModels(path string) bool {
	return dialect.RouteAt(path).Has(dialect.WritesModels) || strings.HasPrefix(path, "/api/blobs/")
}
