package access

import (
	"fmt"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// unnamedSession returns the sign-in of a cookie that a browser has stored from 0.10.0 or an earlier release. Such a cookie is still
// valid, but names no session, so it begins one of its own.
func (c sessionClaims) unnamedSession() cluster.Session {
	return cluster.Session{ID: cluster.KeyID(cluster.HashSecret(fmt.Sprint(c.Issuer, c.Audience, c.ExpiresAt.Unix())))}
}
