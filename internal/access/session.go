package access

import (
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// sessionTTL is how long a session is valid. The clocks of two nodes may differ by as much.
const sessionTTL = 15 * time.Minute

// keptSessionTTL is how long the web UI stays signed in after its last use. machineSessionTTL is the same for the user who runs the
// machine.
const (
	keptSessionTTL    = 30 * 24 * time.Hour
	machineSessionTTL = 12 * time.Hour
)

// keptAudience marks the session in a cookie. Such a session is valid only for getting new sessions.
const keptAudience = " refresh "

// sessionPrefix begins every JWT. It is `{"` in base64.
const sessionPrefix = "eyJ"

// Sessions issues sessions, and checks sessions of all members. A session is a JWT that a node signs with its own key.
type Sessions struct {
	Self cluster.NodeID
	Key  ed25519.PrivateKey
	// Boot differs at each start of the node. So a restart ends the sessions of the user who runs the machine.
	Boot string
	// PublicKey returns the public key of a node.
	PublicKey func(cluster.NodeID) (ed25519.PublicKey, error)
}

// Issue returns a session for an identified caller, and when it expires. If half is given, the session is for a cookie: it lasts longer,
// is valid only for getting new sessions, and only together with half. The web UI keeps half in its storage, because browsers send a
// cookie to all ports of a machine, but show the storage only to pages of the same port.
func (s *Sessions) Issue(c cluster.Caller, clusterID, half string, now time.Time) (text string, expires time.Time, err error) {
	length := sessionTTL
	if half != "" {
		clusterID, length = clusterID+keptAudience+hashOf(half), keptSessionTTL
	}
	boot := ""
	if c.Key == machineKey {
		boot, length = s.Boot, min(length, machineSessionTTL)
	}
	expires = now.Add(length).Truncate(time.Second)
	text, err = jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.RegisteredClaims{
		Issuer: string(s.Self), Audience: jwt.ClaimStrings{clusterID}, Subject: c.Key, ID: boot, ExpiresAt: jwt.NewNumericDate(expires),
	}).SignedString(s.Key)
	return text, expires, err
}

func hashOf(half string) string {
	return base64.RawURLEncoding.EncodeToString(cluster.HashSecret(half))
}

// caller returns the caller of a session. The error is errRefused if no member of this cluster signed the session.
func (s *Sessions) caller(text, half string, state *cluster.State, now time.Time) (cluster.Caller, error) {
	audience := state.ClusterID
	if half != "" {
		audience += keptAudience + hashOf(half)
	}
	var claims jwt.RegisteredClaims
	_, err := jwt.ParseWithClaims(text, &claims, func(*jwt.Token) (any, error) {
		issuer := cluster.NodeID(claims.Issuer)
		if err := state.Admit(issuer); err != nil {
			return nil, err
		}
		return s.PublicKey(issuer)
	}, jwt.WithValidMethods([]string{jwt.SigningMethodEdDSA.Alg()}), jwt.WithAudience(audience), jwt.WithExpirationRequired(),
		jwt.WithLeeway(sessionTTL), jwt.WithTimeFunc(func() time.Time { return now }))
	signInAgain := func(why string) error { return &identityError{errors.New(why), "sign in again"} }
	switch {
	case errors.Is(err, jwt.ErrTokenExpired) && !errors.Is(err, jwt.ErrTokenInvalidAudience):
		return cluster.Caller{}, signInAgain("the session has expired")
	case err != nil:
		return cluster.Caller{}, fmt.Errorf("%w: the session belongs to another cluster", errRefused)
	}
	// The owner of another machine has no rights here.
	if claims.Subject == machineKey && claims.Issuer == string(s.Self) && claims.ID == s.Boot {
		return machine, nil
	}
	if claims.Subject == machineKey {
		return cluster.Caller{}, signInAgain("an owner's session is valid only on its own node, until that restarts")
	}
	k, err := state.Key(claims.Subject, now)
	if err != nil {
		return cluster.Caller{}, signInAgain("the API key of this session was revoked or has expired")
	}
	return callerOf(k), nil
}
