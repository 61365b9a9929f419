package member

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

func TestWhatIsKeptIsReadAgain(t *testing.T) {
	dir := t.TempDir()
	k, err := loadMembership(dir)
	if err != nil {
		t.Fatal(err)
	}
	err = k.change(func(m *membership) { m.ClusterID, m.Removed = "c", "why" })
	if err != nil {
		t.Fatal(err)
	}
	again, err := loadMembership(dir)
	if err != nil || again.read().ClusterID != "c" || again.read().Removed != "why" {
		t.Errorf("%+v %v", again, err)
	}
	if err := atomicfile.Write(filepath.Join(dir, "membership.json"), []byte("{")); err != nil {
		t.Fatal(err)
	}
	if _, err := loadMembership(dir); err == nil || !strings.Contains(err.Error(), "backup") || strings.Contains(err.Error(), "\n") {
		t.Errorf("half a file: got %q, want one line with advice", err)
	}
}

func TestAddressesOfNoUseDoNotReplaceGoodOnes(t *testing.T) {
	a, _ := start(t, t.TempDir(), "")
	good, local := []string{"/ip4/192.0.2.1/tcp/1"}, []string{"/ip4/127.0.0.1/tcp/1", "/ip6/::1/udp/1/quic-v1"}
	a.KeepAddrs("peer", good)
	a.KeepAddrs("peer", local) // of a machine that has started before its network
	if kept := a.file.read().Addrs["peer"]; kept[0] != good[0] {
		t.Errorf("kept %q", kept)
	}
	until(t, "the address in the file", func() bool {
		file, err := loadMembership(a.cfg.DataDir)
		return err == nil && len(file.Addrs["peer"]) == 1
	})
}
