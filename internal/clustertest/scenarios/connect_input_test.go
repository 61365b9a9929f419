package scenarios

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/connect"
)

// wantRefused returns the error of a start that must fail.
func (l *laptop) wantRefused(url, key, advice string) string {
	l.t.Helper()
	cfg := l.cfg
	cfg.URL, cfg.Key = url, key
	_, err := connect.Open(l.t.Context(), cfg)
	if err == nil || !strings.Contains(err.Error(), advice) || strings.Contains(err.Error(), l.key.Key) {
		l.t.Fatalf("%s: %v, want %q", url, err, advice)
	}
	return err.Error()
}

func TestConnectTakesTheKeyFromItsURLOrAnInvitation(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		var invitation api.Invitation
		if err := c.Node("a").API().Call(t.Context(), "POST", "/api/v1/invitations", api.InvitationRequest{User: "visitor"}, &invitation); err != nil {
			t.Fatal(err)
		}
		at, key := l.cfg.URL, l.key.Key
		for _, url := range []string{at + "/key/" + key + "/v1", "http://" + key + "@" + at[len("http://"):], invitation.Link} {
			l.cfg.URL, l.cfg.Key, l.cfg.DataDir = url, "", t.TempDir()
			for range 2 {
				stop := l.connect()
				l.want(200, "models", "/api/tags", "")
				stop()
			}
		}
		l.cfg.DataDir = t.TempDir()
		l.wantRefused(invitation.Link, "", "already been used")
	})
}

func TestConnectSaysWhatIsWrongAndKeepsTheSavedCluster(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		at, key := l.cfg.URL, l.key.Key
		l.wantRefused("", "", "no cluster is saved")
		l.wantRefused(at, "", "--token KEY")
		l.connect()()
		c.Serve(l.Host, ":80", http.NotFoundHandler())
		l.wantRefused("http://127.0.0.1", key, "not an OllamaMax node")
		l.wantRefused("nowhere", key, "--listen :11435")
		l.wantRefused(key, "", "the URL is invalid")
		l.wantRefused(at+"/ui/invite", "", "incomplete")
		l.wantRefused(at, cluster.NewSecret(), "mistyped, revoked")
		l.cfg.URL, l.cfg.Key = "", ""
		defer l.connect()()
		l.want(200, "models", "/api/tags", "")
		c.Node("a").Ask("DELETE", "/api/v1/keys/"+l.key.ID, "")
		l.want(401, "revoked", "/api/tags", "")
		l.wantRefused("", "", "revoked")
	})
}

func TestConnectPinsCertificatesAndNeverFallsBackToHTTP(t *testing.T) {
	withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
		a := c.Node("a")
		l.wantRefused(strings.Replace(l.cfg.URL, "https", "http", 1), l.cfg.Key, "https://")
		stop := l.connect()
		a.Stop()
		l.want(200, `"entry":"b","nodes":1`, "/readyz", "")
		c.Node("b").Stop()
		stop()
		for _, file := range []string{"tls.crt", "tls.key"} {
			if err := os.Remove(filepath.Join(a.Config.Node.DataDir, file)); err != nil {
				t.Fatal(err)
			}
		}
		a.Start()
		l.cfg.Fingerprint = regexp.MustCompile(`[0-9A-F]{64}`).FindString(l.wantRefused(l.cfg.URL, l.cfg.Key, "has changed"))
		if !strings.Contains(a.Log(), "fingerprint="+l.cfg.Fingerprint) {
			t.Error("the node's log lacks that fingerprint")
		}
		defer l.connect()()
		l.want(200, "models", "/api/tags", "")
	}, func(s *clustertest.Setup) { s.Config.API.TLS.SelfSigned = s.Index < 2 })
}
