package member

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/member/join"
)

func TestANewMemberIsAuditedOnceHoweverItJoined(t *testing.T) {
	for _, way := range []string{"join token", "cluster.secret"} {
		m, _ := start(t, t.TempDir(), "")
		until(t, "a leader", func() bool { return m.RaftStatus().Quorum })
		entries := make(chan api.AuditEntry, 10)
		m.deps.Audit = func(entry api.AuditEntry) { entries <- entry }
		token, err := cluster.ParseToken(newToken(t, m))
		must(t, err)
		r := join.Request{
			Name: "new", TokenID: token.ID, Secret: token.Secret, StateFormat: cluster.StateFormat,
			Addrs: []string{"/ip4/127.0.0.1/tcp/1/p2p/newcomer"},
		}
		if way == "cluster.secret" {
			r.Proof = []byte("admitBySecret has checked it, and made the token")
		}
		for range 2 { // the first response is lost
			_, err := m.admitByToken(t.Context(), "newcomer", r)
			must(t, err)
		}
		entry := <-entries
		if entry.User != "new" || entry.Key != way || entry.From != "127.0.0.1" || !strings.Contains(entry.What, way) || len(entries) > 0 {
			t.Errorf("%s: %+v, and %d more", way, entry, len(entries))
		}
	}
}
