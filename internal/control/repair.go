package control

import (
	"net/http"

	"github.com/ollamamax/ollamamax/internal/api"
)

// repair restores a model's files on this node, and streams the progress.
func (c *Control) repair(w http.ResponseWriter, r *http.Request) {
	name, err := modelOf(r)
	if err != nil {
		c.failWith(w, r, err)
		return
	}

	s := newStream(w, r)
	result, err := c.deps.Repair(r.Context(), name, func(p api.Progress) error { return s.write(marshal(p)) })
	if err == nil {
		err = s.write(marshal(api.RepairProgress{Status: api.Success, Result: &result}))
	}
	c.endStream(s, err)
}
