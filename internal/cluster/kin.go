package cluster

import (
	"strconv"
	"strings"

	"github.com/tidwall/gjson"
)

// Kin describes the replica for IsKin. It is the digest, if the replica has one.
func (m Model) Kin() string {
	switch {
	case m.Digest != "":
		return m.Digest
	case m.Weights != "":
		return "weights of " + m.Weights
	case m.Size > 0:
		return m.origin() + kinSize + strconv.FormatInt(m.Size, 10)
	}
	return m.origin()
}

const kinSize = "\x00size "

// IsKin reports whether the replica is equal to another one of its name, whose Kin is given. Only equal replicas continue each other's
// responses, and give the same embeddings. They have the same digest, or only the weights of the same model. Replicas without a digest
// are equal if they have the same origin and size. An unknown size does not count: some engines report it only for a loaded model.
func (m Model) IsKin(kin string) bool {
	if m.Of() != "" {
		return m.Kin() == kin
	}
	origin, size, known := strings.Cut(kin, kinSize)
	return origin == m.origin() && (!known || m.Size <= 0 || size == strconv.FormatInt(m.Size, 10))
}

// origin returns what /v1/models says about where a model comes from: "owned_by" names the engine's program, and vLLM's "root" names the
// folder or repository. Only its last part counts, because machines keep their models in different places.
func (m Model) origin() string {
	owner, root := gjson.GetBytes(m.V1, "owned_by").Str, strings.TrimRight(gjson.GetBytes(m.V1, "root").Str, `/\`)
	if owner == "" && root == "" {
		return ""
	}
	return "by " + owner + " from " + strings.ToLower(root[strings.LastIndexAny(root, `/\`)+1:])
}
