package access

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// fixedKey is the same in all processes of a fuzz run, so that the seeds are valid in each of them.
var fixedKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))

// bubbleStart is the time at which each synctest bubble begins.
var bubbleStart = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// guardWith returns the guard of a cluster that has one key, whose id it returns too.
func guardWith(kind cluster.KeyKind, secret string) (*Guard, string) {
	hash := cluster.HashSecret(secret)
	state, id := cluster.NewState(), cluster.KeyID(hash)
	state.ClusterID, state.Members = "c", map[cluster.NodeID]cluster.Member{"node": {ID: "node"}}
	state.Keys[id] = cluster.Key{ID: id, Hash: hash, User: "alice", Role: cluster.RoleUser, Kind: kind}
	public := func(cluster.NodeID) (ed25519.PublicKey, error) { return fixedKey.Public().(ed25519.PublicKey), nil }
	sessions := Sessions{Self: "node", Key: fixedKey, Boot: "boot", PublicKey: public}
	sessions.SignOuts = &SignOuts{State: func() *cluster.State { return state }}
	return NewGuard(GuardConfig{}, sessions, cluster.NewSecret(), func() *cluster.State { return state }, nil), id
}

// FuzzSignature checks that only the one signed request gets in.
func FuzzSignature(f *testing.F) {
	signer, err := ssh.NewSignerFromKey(fixedKey)
	if err != nil {
		f.Fatal(err)
	}
	wire, signedQuery := signer.PublicKey().Marshal(), "ts="+strconv.FormatInt(bubbleStart.Unix(), 10)
	g, _ := guardWith(cluster.SSHKey, string(wire))
	signature := ed25519.Sign(fixedKey, []byte("POST,/api/chat?"+signedQuery))
	public := base64.StdEncoding.EncodeToString(wire)
	good := public + ":" + base64.StdEncoding.EncodeToString(signature)
	for _, credential := range []string{good, good[:len(good)-8], public, public + ":", "AAAA", "AAAA/////w==:x", good + strings.Repeat("\n", maxCredential)} {
		f.Add(credential, "/api/chat", signedQuery)
	}
	f.Add(good, "/api/pull", signedQuery)
	f.Add(good, "/api/chat", signedQuery+"&ts=1")
	f.Add(good, "/api/chat", "ts=-9223372036854775808")
	f.Fuzz(func(t *testing.T, credential, path, query string) {
		synctest.Test(t, func(t *testing.T) {
			r := httptest.NewRequest(http.MethodPost, "/", nil)
			r.URL.Path, r.URL.RawQuery, r.Header["Authorization"] = path, query, []string{credential}
			who, err := g.identify(r)
			theRequest := path == "/api/chat" && query == signedQuery
			if err != nil {
				if theRequest && credential == good {
					t.Errorf("the signed request is refused: %v", err)
				}
				return
			}
			_, text, _ := strings.Cut(credential, ":")
			got, _ := base64.StdEncoding.DecodeString(strings.TrimSpace(text)) // after an error, got differs from the signature
			if !theRequest || who.User != "alice" || !bytes.Equal(got, signature) || len(credential) > maxCredential {
				t.Errorf("%+v got in", who)
			}
		})
	})
}

// FuzzSession checks that only issued sessions get in, and that a cookie needs its half.
func FuzzSession(f *testing.F) {
	g, id := guardWith(cluster.SecretKey, "key")
	signedPart := func(text string) string { return text[:strings.LastIndexByte(text, '.')+1] }
	issued := map[string]string{} // by half
	for _, half := range []string{"", "half"} {
		text, _, err := g.sessions.Issue(cluster.Caller{Key: id}, "c", half, bubbleStart)
		if err != nil {
			f.Fatal(err)
		}
		issued[half] = text
		f.Add(text, "")
		f.Add(text, "half")
		f.Add(signedPart(text), half)
	}
	part := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) + "." }
	f.Add(part(`{"alg":"none"}`)+part(`{"iss":"node","aud":"c","sub":"machine","jti":"boot","exp":9e9}`), "")
	f.Add(part(`{"alg":"EdDSA","x":`+strings.Repeat("[", 4000))+part(`{"exp":1e999}`), "")
	f.Fuzz(func(t *testing.T, text, half string) {
		who, err := g.sessions.caller(text, half, g.state(), bubbleStart)
		good, known := issued[half]
		if err == nil && (!known || who.User != "alice" || signedPart(text) != signedPart(good)) {
			t.Errorf("%+v got in", who)
		}
		if err != nil && known && text == good {
			t.Errorf("an issued session is refused: %v", err)
		}
	})
}
