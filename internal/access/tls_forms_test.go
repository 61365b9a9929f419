package access

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"
)

func TestACertificateIsReadAsEditorsSaveIt(t *testing.T) {
	dir := t.TempDir()
	c := TLS{CertFile: filepath.Join(dir, "tls.crt"), KeyFile: filepath.Join(dir, "tls.key")}
	if err := selfSign(c, []string{"localhost"}, time.Now()); err != nil {
		t.Fatal(err)
	}
	clean, err := os.ReadFile(c.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	key := string(clean)
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(key)
	if err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct{ text, refusal string }{
		"byte order mark": {"\ufeff" + strings.ReplaceAll(key, "\n", "\r\n"), ""},
		"UTF-16":          {wide, ""},
		"indented":        {"  " + strings.ReplaceAll(key, "\n", "\n  "), ""},
		"DER":             {"\x30\x82\x01", "not a PEM file"},
		"encrypted":       {strings.ReplaceAll(key, "PRIVATE", "ENCRYPTED PRIVATE"), "needs a password"},
	} {
		if err := os.WriteFile(c.KeyFile, []byte(tc.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := c.ReadPair(); (err == nil) != (tc.refusal == "") || err != nil && !strings.Contains(err.Error(), tc.refusal) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
