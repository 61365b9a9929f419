package node_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/netx/localname"
	"github.com/ollamamax/ollamamax/internal/node"
)

func TestTheSecretIsThereAsSoonAsTheAPIAnswers(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.New(keysRequired, withoutService)
		var waiting sync.WaitGroup
		n.BeforeRun = func(opened *node.Node) {
			url := "http://" + opened.Addr()
			waiting.Go(func() {
				resp, err := n.HTTP().Get(url + "/api/v1/health")
				if err != nil {
					t.Error(err)
					return
				}
				defer resp.Body.Close()
				if datadir.LocalSecret(url) == "" {
					t.Error("a command that waited for the API finds no secret")
				}
			})
			synctest.Wait()
		}
		n.Start()
		waiting.Wait()
	})
}

func TestAUserIsInvitedAndHerKeyCountsEverywhereAtOnce(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(keysRequired, ownModel, withoutService), c.Add(keysRequired, ownModel)
		c.AwaitWithin(toSpread, "both", func() bool {
			return len(a.View().Nodes) == 2 && len(stateOf(b).Members) == 2 && len(b.View().Replicas("a")) == 1
		})
		secret := datadir.LocalSecret("http://" + a.Process().Addr())
		secretFile := a.Process().Addr()
		if runtime.GOOS == "windows" {
			secretFile = strings.ReplaceAll(secretFile, ":", "_")
		}
		testenv.CheckPrivate(t, filepath.Join(datadir.SecretDir(), secretFile))
		if status, text := call(t, a, "POST", "/api/v1/invitations", secret, api.InvitationRequest{User: "alice"}); status != 409 || !strings.Contains(text, "--listen") {
			t.Errorf("an invitation that opens nowhere: %d %s", status, text)
		}

		// The link would name an address of the network, which this test has not.
		invitation := cluster.NewSecret()
		createKey(t, a, cluster.Key{
			User: "alice", Role: cluster.RoleUser, Kind: cluster.Invitation, Hash: cluster.HashSecret(invitation), Models: []string{"a", "c*"},
		})
		key := cluster.NewSecret()
		c.AwaitWithin(toSpread, "the invitation at b", func() bool { return len(stateOf(b).Keys) == 1 })
		if status, text := call(t, b, "GET", "/api/v1/keys", invitation, nil); status != 401 || !strings.Contains(text, "this is an invitation, not an API key") {
			t.Errorf("an invitation as a key: %d %s", status, text)
		}
		for _, want := range []int{201, 200} { // the response may be lost
			if status, text := call(t, b, "POST", "/api/v1/invitations/accept", "", api.AcceptRequest{Invitation: invitation, Key: key}); status != want || !strings.Contains(text, `"user":"alice"`) {
				t.Fatalf("accept: %d %s", status, text)
			}
		}
		if status, text := call(t, b, "POST", "/api/v1/invitations/accept", "", api.AcceptRequest{Invitation: invitation, Key: cluster.NewSecret()}); status != 404 || !strings.Contains(text, "ask for another one") {
			t.Errorf("the invitation again: %d %s", status, text)
		}
		if status, _ := call(t, b, "POST", "/api/v1/invitations/accept", "", api.AcceptRequest{Invitation: invitation, Key: "1234"}); status != 400 {
			t.Errorf("a key that is easy to guess: %d", status)
		}

		c.AwaitWithin(toSpread, "the key at a", func() bool {
			return len(stateOf(a).Keys) == 1 && stateOf(a).Keys[cluster.KeyID(cluster.HashSecret(key))].Kind == cluster.SecretKey
		})
		for _, n := range []*clustertest.Node{a, b} {
			if status, text := call(t, n, "POST", "/api/generate", key, prompt("a")); status != 200 {
				t.Errorf("a prompt: %d %s", status, text)
			}
			if status, text := call(t, n, "POST", "/v1/completions", key, prompt("b")); status != 403 || !strings.Contains(text, `"message":"the API key of alice allows only the models a, c*, not b:`) {
				t.Errorf("a model that the key is not for: %d %s", status, text)
			}
			for name, body := range map[string]string{
				"a null":        `{"model":"b","model":null,"name":"a","prompt":"x"}`,
				"another case":  `{"model":"a","MODEL":"b","prompt":"x"}`,
				"an escape":     `{"model":"a","mod\u0065l":"b","prompt":"x"}`,
				"its full name": `{"model":"registry.ollama.ai/library/b","prompt":"x"}`,
			} {
				if status, text := call(t, n, "POST", "/api/generate", key, json.RawMessage(body)); status != 403 {
					t.Errorf("a model that the key is not for, through %s: %d %s", name, status, text)
				}
			}
			if status, text := call(t, n, "GET", "/api/v1/models", key, nil); status != 200 || !strings.Contains(text, `"a:latest"`) || strings.Contains(text, `"b:latest"`) {
				t.Errorf("the operators' list: %d %s", status, text)
			}
			if status, text := call(t, n, "GET", "/api/tags", key, nil); status != 200 || !strings.Contains(text, `"a:latest"`) || strings.Contains(text, `"b:latest"`) {
				t.Errorf("the list: %d %s", status, text)
			}
			if status, text := call(t, n, "POST", "/api/pull", key, prompt("a")); status != 403 || !strings.Contains(text, "operator") {
				t.Errorf("a pull: %d %s", status, text)
			}
		}

		// A session of one node counts at the other.
		status, text := call(t, a, "POST", "/api/v1/auth/login", key, nil)
		var session api.Session
		if err := json.Unmarshal([]byte(text), &session); status != 200 || err != nil || session.User != "alice" {
			t.Fatalf("login: %d %s", status, text)
		}
		if status, text := call(t, b, "POST", "/api/v1/auth/refresh", session.Token, nil); status != 200 {
			t.Errorf("renew a session at another node: %d %s", status, text)
		}
		if status, text := call(t, a, "DELETE", "/api/v1/users/Alice", secret, nil); status != 204 {
			t.Fatalf("remove: %d %s", status, text)
		}
		for _, credential := range []string{key, session.Token} {
			if status, text := call(t, b, "POST", "/api/generate", credential, prompt("a")); status != 401 {
				t.Errorf("a revoked key still counts at another node: %d %s", status, text)
			}
		}
	})
}

func TestWhoseClusterHasUsersDoesNotJoinAnother(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(), c.Add(alone)
		createKey(t, b, cluster.Key{User: "alice", Role: cluster.RoleUser, Kind: cluster.SecretKey, Hash: cluster.HashSecret("x")})
		if err := join(t, b, a); !errors.Is(err, cluster.ErrHasUsers) {
			t.Errorf("join: %v", err)
		}
		if err := b.Process().Member().Join(t.Context(), tokenOf(t, a).Text(), []string{"another"}); !errors.Is(err, cluster.ErrHasUsers) {
			t.Errorf("join that may discard only another key: got %v, want %v", err, cluster.ErrHasUsers)
		}
		apply(t, b, cluster.Command{RevokeKeys: &cluster.RevokeKeys{User: "alice"}})
		if err := join(t, b, a); err != nil {
			t.Errorf("join without users: %v", err)
		}

		// Among others it is not told to remove users: their keys would end, and it still could not join.
		createKey(t, a, cluster.Key{User: "bob", Role: cluster.RoleUser, Kind: cluster.SecretKey, Hash: cluster.HashSecret("y")})
		c.AwaitWithin(toSpread, "bob's key", func() bool { return len(stateOf(b).Keys) == 1 })
		if err := join(t, b, c.Add(alone)); !errors.Is(err, cluster.ErrNotAlone) {
			t.Errorf("join of a node that is not alone: %v", err)
		}
	})
}

func TestTheAPISpeaksHTTPS(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add(withoutService, func(s *clustertest.Setup) { s.Config.API.TLS.SelfSigned = true })
		url := datadir.LocalAPI(n.Config.Node.DataDir)
		if url != "https://"+n.Process().Addr() {
			t.Fatalf("the address in the data directory is %q", url)
		}
		if _, err := n.API().Do(t.Context(), "POST", "/api/v1/nodes/a/drain", nil); err != nil {
			t.Errorf("a command on the machine: %v", err)
		}

		pem, err := os.ReadFile(filepath.Join(n.Config.Node.DataDir, "tls.crt"))
		if err != nil {
			t.Fatal(err)
		}
		trusted := x509.NewCertPool()
		trusted.AppendCertsFromPEM(pem)
		client := &http.Client{Transport: &http.Transport{
			DialContext: n.Host.Dial, TLSClientConfig: &tls.Config{RootCAs: trusted, ServerName: localname.Name}, DisableKeepAlives: true,
		}}
		resp, err := client.Get(url + "/api/tags")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != 200 {
			t.Errorf("a client that trusts the certificate: %d", resp.StatusCode)
		}
		if status, text := call(t, n, "GET", "/api/tags", "", nil); status != 400 || !strings.Contains(text, "HTTPS") {
			t.Errorf("plain HTTP: %d %s", status, text)
		}
	})
}

func TestAStrangerCannotKeepAMachineAwake(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add(keysRequired, withoutEngine) // the first questions to an engine are work, too
		worked := node.WatchWork(n.Process())
		for _, path := range []string{"/api/chat", "/api/v1/auth/logout", "/nothing"} {
			if status, _ := call(t, n, "POST", path, "", nil); worked() {
				t.Errorf("%s without a key (status %d) counts as work", path, status)
			}
		}
		if call(t, n, "POST", "/api/chat", n.Secret(), nil); !worked() {
			t.Error("a prompt with a key does not count as work")
		}
	})
}
