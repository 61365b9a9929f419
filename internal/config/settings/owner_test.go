package settings

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/config"
)

func openOwnerSettings(cfg config.Config, file string) *Settings {
	return New(cfg, Deps{Log: slog.New(slog.DiscardHandler), OwnerFile: file, Apply: func(config.Config) {}, Changed: func() {}})
}

func TestAnOwnersMistakeChangesNothing(t *testing.T) {
	s := openOwnerSettings(config.Default(), filepath.Join(t.TempDir(), "owner.json"))
	for _, change := range [][2]string{
		{"models.manual", "perhaps"},
		{config.DiskReserveSetting, "-1"},
		{config.DiskReserveSetting, "50"},
		{config.DiskReserveSetting, "much"},
		{"engine.command", "sh"},
	} {
		err := s.ChangeOwnerValue(change[0], &change[1])
		if changed := config.Changes(config.Default(), *s.Current()); err == nil || len(changed) > 0 {
			t.Errorf("%s: got %v and the changes %v, want an error and none", change, err, changed)
		}
	}
}

func TestAnOwnersValueAppliesFromTheStartUnlessTheFileHasOne(t *testing.T) {
	file := filepath.Join(t.TempDir(), "owner.json")
	if err := openOwnerSettings(config.Default(), file).ChangeOwnerValue(config.DiskReserveSetting, new("50GB")); err != nil {
		t.Fatal(err)
	}
	if got := openOwnerSettings(config.Default(), file).Current().Models.DiskReserveBytes; got != 50e9 {
		t.Errorf("got %d bytes after a restart, want 50 GB", got)
	}

	cfg := config.Default()
	cfg.Models.DiskReserveBytes = 7e9
	cfg.Sources[config.DiskReserveSetting] = "config.yaml:2:3"
	s := openOwnerSettings(cfg, file)
	err := s.ChangeOwnerValue(config.DiskReserveSetting, new("60GB"))
	if got := s.Current().Models.DiskReserveBytes; got != 7e9 || err == nil || !strings.Contains(err.Error(), "config.yaml:2:3") {
		t.Errorf("got %d bytes and %v, want the file's 7 GB and its line", got, err)
	}
}
