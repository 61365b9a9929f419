package reserve

import (
	"fmt"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// CheckOther returns an error if the header of a list of models comes from a node of the viewer's own cluster. A node of 466aa22 does not
// tell its cluster, so its name decides.
func CheckOther(v *cluster.View, h http.Header) error {
	const advice = "the machines of one cluster use each other's engines already. A reserve must be another cluster, or a service"
	id, member := h.Get(cluster.IDHeader), v.Find(h.Get("X-Ollamamax-Node"))
	switch {
	case id != "" && id == v.ClusterID:
		return fmt.Errorf("it is a node of this very cluster: %s", advice)
	case id == "" && member != nil:
		return fmt.Errorf("it seems to be %s of this very cluster: %s. If it is another machine of that name, upgrade it", member.Name, advice)
	}
	return nil
}
