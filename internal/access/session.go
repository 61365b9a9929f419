package access

import (
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// sessionTTL is how long a session's token is valid. It is also the tolerance for different clocks on two nodes.
const sessionTTL = 15 * time.Minute

// machineSessionTTL takes the place of cluster.SessionTTL for the user who runs the machine.
const machineSessionTTL = 12 * time.Hour

// refreshAudience marks the audience of a session in a cookie. Such a session is valid only for getting new sessions.
const refreshAudience = " refresh "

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
	SignOuts  *SignOuts
}

// sessionClaims are the claims of a token or a cookie.
type sessionClaims struct {
	jwt.RegisteredClaims
	SessionID string `json:"sid,omitempty"`
	Began     int64  `json:"auth_time,omitempty"`
}

// session returns the sign-in to which the claims belong.
func (c sessionClaims) session() cluster.Session {
	if c.SessionID == "" {
		return c.unnamedSession()
	}
	return cluster.Session{ID: c.SessionID, Began: c.Began}
}

// Issue returns a token of an identified caller's session, and when it expires.
//
// If pageSecret is given, the session is for the web UI's cookie. It lasts longer, but can only be exchanged for new sessions, and only
// together with that secret. A cookie alone would not be safe, because browsers send it to all ports of a machine. The web UI keeps the
// secret in the browser's storage, which only pages of the same port can read.
func (s *Sessions) Issue(c cluster.Caller, clusterID, pageSecret string, now time.Time) (text string, expires time.Time, err error) {
	claims := sessionClaims{
		SessionID: c.Session.ID, Began: c.Session.Began,
		RegisteredClaims: jwt.RegisteredClaims{
			Issuer:   string(s.Self),
			Audience: jwt.ClaimStrings{sessionAudience(clusterID, pageSecret)},
			Subject:  c.Key,
		},
	}

	ttl := sessionTTL
	if pageSecret != "" {
		ttl = cluster.SessionTTL
	}
	if c.Key == machineKey {
		claims.ID = s.Boot
		ttl = min(ttl, machineSessionTTL)
	}
	expires = now.Add(ttl).Truncate(time.Second)
	claims.ExpiresAt = jwt.NewNumericDate(expires)

	text, err = jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(s.Key)
	return text, expires, err
}

// sessionAudience returns the JWT audience that binds a session to its cluster, and a cookie's session also to its page secret.
func sessionAudience(clusterID, pageSecret string) string {
	if pageSecret == "" {
		return clusterID
	}
	return clusterID + refreshAudience + base64.RawURLEncoding.EncodeToString(cluster.HashSecret(pageSecret))
}

// caller verifies a session and returns its caller. The error is errNoKey if no member of this cluster signed the session.
func (s *Sessions) caller(text, pageSecret string, state *cluster.State, now time.Time) (cluster.Caller, error) {
	claims, err := s.parse(text, state, now, sessionTTL)
	hasExpired := errors.Is(err, jwt.ErrTokenExpired)
	isOurs := (err == nil || hasExpired) && slices.Contains(claims.Audience, sessionAudience(state.ClusterID, pageSecret))
	switch {
	case !isOurs:
		return cluster.Caller{}, fmt.Errorf("%w: the session belongs to another cluster", errNoKey)
	case hasExpired:
		return cluster.Caller{}, signInAgain("the session has expired")
	}

	caller, err := s.subject(claims, state, now)
	if err != nil {
		return cluster.Caller{}, err
	}
	caller.Session = claims.session()
	if s.SignOuts.Ended(caller) {
		return cluster.Caller{}, signInAgain("this session was signed out")
	}
	return caller, nil
}

// parse checks that a current member has signed a token or a cookie, and that it has not been expired for longer than leeway.
func (s *Sessions) parse(text string, state *cluster.State, now time.Time, leeway time.Duration) (claims sessionClaims, err error) {
	// The parser fills in the claims before it asks for the issuer's key.
	issuerKey := func(*jwt.Token) (any, error) {
		issuer := cluster.NodeID(claims.Issuer)
		if err := state.Admit(issuer); err != nil {
			return nil, err
		}
		return s.PublicKey(issuer)
	}
	_, err = jwt.ParseWithClaims(text, &claims, issuerKey,
		jwt.WithValidMethods([]string{jwt.SigningMethodEdDSA.Alg()}),
		jwt.WithExpirationRequired(),
		jwt.WithLeeway(leeway),
		jwt.WithTimeFunc(func() time.Time { return now }),
	)
	return claims, err
}

// subject returns the caller for whom verified claims were issued.
func (s *Sessions) subject(claims sessionClaims, state *cluster.State, now time.Time) (cluster.Caller, error) {
	// The user who runs a machine has no API key, and has no rights on other machines.
	if claims.Subject == machineKey {
		if claims.Issuer == string(s.Self) && claims.ID == s.Boot {
			return machineOwner, nil
		}
		return cluster.Caller{}, signInAgain("an owner's session is valid only on its own node, until that restarts")
	}

	k, err := state.Key(claims.Subject, now)
	if err != nil {
		return cluster.Caller{}, signInAgain("the API key of this session was revoked or rotated, or has expired")
	}
	return callerOf(k), nil
}

func signInAgain(why string) error { return &identityError{errors.New(why), "sign in again"} }
