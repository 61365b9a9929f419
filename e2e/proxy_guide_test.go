package e2e

import (
	"bufio"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheGuideForAReverseProxyWithTLS gives a real nginx the server block of docs/network.md.
func TestTheGuideForAReverseProxyWithTLS(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianProgram(t, "nginx")
	studio := fakeMember(t, "studio")
	engine := freeAddr(t) // its first token comes at once, and the second one after the test
	start(t, nil, fakeBinary, "-listen", engine, "-model", "m", "-token-gap", "1h")
	settings := quietConfig(t)
	studio.args = []string{"--engine-url", "http://" + engine, "--config", settings}
	user := reader{t: t, sets: func(_, text string) { appendTo(t, settings, text) }}
	user.follow(steps(t, "network.md", "Use HTTPS with a reverse proxy"))
	studio.start(t)
	studio.up(t)
	withKey := http.Header{"Authorization": {"Bearer " + studio.newKeyFor(t, "laptop")}}
	proxy, https := startNginxOfTheGuide(t, studio.url)

	post := func(header http.Header) *http.Response {
		body := strings.NewReader(`{"model":"m","prompt":"Hello"}`)
		r, err := http.NewRequestWithContext(t.Context(), "POST", "https://"+proxy+"/api/generate", body)
		if err != nil {
			t.Fatal(err)
		}
		r.Header = header
		resp, err := https.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { resp.Body.Close() })
		return resp
	}
	// The Host header is a loopback address, so only the guide's setting tells this request from a local one.
	if resp := post(http.Header{}); resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("without a key: %s", resp.Status)
	}
	if first, err := bufio.NewReader(post(withKey).Body).ReadString('\n'); !strings.Contains(first, `"done":false`) {
		t.Errorf("the first token is not streamed: %q, %v", first, err)
	}
	events, _, err := websocket.Dial(t.Context(), "wss://"+proxy+"/api/v1/ws", &websocket.DialOptions{HTTPClient: https, HTTPHeader: withKey})
	if err != nil {
		t.Fatal(err)
	}
	events.CloseNow()
}

// startNginxOfTheGuide runs nginx in front of a node. It returns nginx's address, and a client that trusts its certificate.
func startNginxOfTheGuide(t *testing.T, node string) (string, *http.Client) {
	t.Helper()
	block := regexp.MustCompile("(?s)```nginx\n(.*?)```").FindSubmatch(contentOf(t, "../docs/network.md"))
	if block == nil {
		t.Fatal("docs/network.md has no configuration for nginx")
	}
	lender := httptest.NewTLSServer(nil) // of a certificate for 127.0.0.1
	t.Cleanup(lender.Close)
	key, err := x509.MarshalPKCS8PrivateKey(lender.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir, addr := t.TempDir(), freeAddr(t)
	here := strings.NewReplacer("listen 443", "listen "+addr, "/etc/letsencrypt/live/ai.example.com", dir, "http://127.0.0.1:11435", node)
	const around = `daemon off; master_process off; pid nginx.pid; user root root;
events {}
http {
  access_log off;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path other; uwsgi_temp_path other; scgi_temp_path other;
  %s
}`
	for name, content := range map[string][]byte{
		"nginx.conf":    fmt.Appendf(nil, around, here.Replace(string(block[1]))),
		"fullchain.pem": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: lender.Certificate().Raw}),
		"privkey.pem":   pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	nginx := debianProgram(t, "nginx")
	start(t, nil, "env", "-i", "PATH=/usr/bin:/bin", nginx, "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	https := &http.Client{Transport: lender.Client().Transport, Timeout: patience}
	eventually(t, "nginx forwards requests", func() bool {
		resp, err := https.Get("https://" + addr + "/ui/")
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
	return addr, https
}
