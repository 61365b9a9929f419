package cluster

import (
	"strconv"
	"strings"

	"github.com/tidwall/gjson"
)

// Kin returns a fingerprint of the replica, which IsKin compares. It is the digest, if the replica has one.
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

// kinSize separates the origin from the size in a fingerprint.
const kinSize = "\x00size "

// IsKin reports whether the replica is equal to another one of its name, whose Kin is given. Only equal replicas generate the same
// responses, and give the same embeddings. They have the same digest, or only the weights of the same model. Replicas without a digest
// are equal if they have the same origin and size. An unknown size does not count: some engines report it only for a loaded model.
func (m Model) IsKin(kin string) bool {
	if m.ModelDigest() != "" {
		return m.Kin() == kin
	}

	origin, size, hasSize := strings.Cut(kin, kinSize)
	if origin != m.origin() {
		return false
	}
	sizeUnknown := !hasSize || m.Size <= 0
	return sizeUnknown || size == strconv.FormatInt(m.Size, 10)
}

// origin returns what /v1/models says about where a model comes from: "owned_by" names the engine's program, and vLLM's "root" names the
// folder or repository. Only its last part counts, because machines keep their models in different places.
func (m Model) origin() string {
	owner := gjson.GetBytes(m.V1, "owned_by").Str
	root := strings.TrimRight(gjson.GetBytes(m.V1, "root").Str, `/\`)
	if owner == "" && root == "" {
		return ""
	}

	lastPart := root[strings.LastIndexAny(root, `/\`)+1:]
	return "by " + owner + " from " + strings.ToLower(lastPart)
}
