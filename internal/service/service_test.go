package service

import (
	"context"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func TestTheUnitAlwaysRestartsAndOnlyItsInstallerReadsTheSecret(t *testing.T) {
	text := unit(systemdService(), InstallingUser{Name: "alice", UID: 1000})
	for _, line := range []string{
		"ExecStart=/usr/local/bin/ollamamax serve --service", "User=ollamamax", "Restart=always", "StartLimitIntervalSec=0", "WantedBy=multi-user.target",
		"ExecStartPre=+/usr/bin/install -d -o 1000 -g ollamamax -m 0570 /run/ollamamax/operator",
	} {
		if !slices.Contains(strings.Split(text, "\n"), line) {
			t.Errorf("the unit lacks %s:\n%s", line, text)
		}
	}
	if uid := installedBy.FindStringSubmatch(text); uid == nil || uid[1] != "1000" {
		t.Errorf("an upgrade would not know who installed it: %q", uid)
	}
	if text := unit(systemdService(), InstallingUser{Name: "root"}); strings.Contains(text, "/usr/bin/install") {
		t.Errorf("root, who reads everything, gets a folder of his own:\n%s", text)
	}
}

func TestThePlistIsValidWithAnyFolderName(t *testing.T) {
	who := InstallingUser{Name: "al", Home: "/Users/a <&> b"}
	s := forSystem("darwin", who.Home)
	text := plist(s, who)
	var words []string
	for d := xml.NewDecoder(strings.NewReader(text)); ; {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		if data, is := token.(xml.CharData); is {
			words = append(words, filepath.ToSlash(string(data)))
		}
	}
	for _, want := range []string{"/usr/local/bin/ollamamax", "serve", "--service", "al", who.Home, who.Home + "/Library/Logs/ollamamax.log", "KeepAlive"} {
		if !slices.Contains(words, want) {
			t.Errorf("no %q in %q", want, words)
		}
	}
}

func TestOnWindowsOnlyTheServiceAndAdministratorsCanUseItsFolder(t *testing.T) {
	s := scmService("programs", "data")
	rights := scm{filepath.Join("data", "OllamaMax")}.rights(s, InstallingUser{Name: `PC\alice`})
	if folder := rights[2]; !slices.Contains(folder, "/inheritance:r") || strings.Contains(strings.Join(folder, " "), "alice") {
		t.Errorf("the folder's rights: %q", folder)
	}
	if run := rights[3]; run[1] != s.RunDir || !slices.Contains(run, `PC\alice:(OI)(CI)R`) {
		t.Errorf("the rights for who installed it: %q", run)
	}
}

// fakeManager is a service manager that does nothing.
type fakeManager struct{ err error }

func (fakeManager) able(Service) error                                       { return nil }
func (fakeManager) installed(Service) bool                                   { return true }
func (m fakeManager) install(context.Context, Service, InstallingUser) error { return m.err }
func (m fakeManager) uninstall(context.Context, Service) error               { return m.err }

func TestUninstallRemovesWhatInstallMadeAndNothingElse(t *testing.T) {
	dir := t.TempDir()
	for _, tc := range []struct {
		name, had  string // what lay in the program's place before
		keepsModel bool
	}{{"new", "", false}, {"somebody's program", "theirs", true}} {
		t.Run(tc.name, func(t *testing.T) {
			s := Service{Program: filepath.Join(dir, tc.name, "bin", "ollamamax"), Data: filepath.Join(dir, tc.name, "data"), manager: fakeManager{}}
			write := func(file, text string) {
				if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
					t.Fatal(err)
				}
			}
			if tc.had != "" {
				write(s.Program, tc.had)
			}
			for range 2 { // an upgrade is an installation too
				if err := errors.Join(s.CopyProgram(), s.Activate(t.Context(), InstallingUser{})); err != nil {
					t.Fatal(err)
				}
			}
			if info, err := os.Stat(s.Program); err != nil || runtime.GOOS != "windows" && info.Mode().Perm() != 0o755 {
				t.Fatalf("the program: %v %v", info, err)
			}
			write(filepath.Join(s.Data, "raft", "log"), "x")
			if tc.keepsModel {
				write(filepath.Join(s.Data, "models", "blobs", "m"), "weights")
			}
			stays, err := s.RemoveFiles([]string{"raft", "spool"})
			if err != nil {
				t.Fatal(err)
			}
			_, program := os.Stat(s.Program)
			_, raft := os.Stat(filepath.Join(s.Data, "raft"))
			_, model := os.Stat(filepath.Join(s.Data, "models", "blobs", "m"))
			if (program == nil) != (tc.had != "") || raft == nil || (model == nil) != tc.keepsModel || stays != tc.keepsModel {
				t.Errorf("program: %v, agreed state: %v, model: %v, stays: %v", program, raft, model, stays)
			}
		})
	}
}

func TestAFileThatCannotBeDeletedKeepsThoseAfterIt(t *testing.T) {
	s := Service{Program: filepath.Join(t.TempDir(), "ollamamax"), Data: t.TempDir()}
	identity := filepath.Join(s.Data, "identity.key")
	if err := os.WriteFile(identity, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	_, err := s.RemoveFiles([]string{"no file has this name\x00", "identity.key"})
	if _, statErr := os.Stat(identity); err == nil || statErr != nil {
		t.Errorf("got %v, and %v for the identity, want an error and the file", err, statErr)
	}
}

func TestTheServiceGetsOnlyTheRightsThatItsSleepSettingsNeed(t *testing.T) {
	file, all := filepath.Join(t.TempDir(), "rule"), Service{Suspends: true}
	check := func(file string, s Service, want string) {
		t.Helper()
		if err := allowSleep(file, s); err != nil {
			t.Fatal(err)
		}
		if text, err := os.ReadFile(file); !strings.Contains(string(text), want) || (err != nil) != (want == "") {
			t.Errorf("want %q, got %v:\n%s", want, err, text)
		}
	}
	check(filepath.Join(file, "no polkit"), all, "")
	check(file, all, "(inhibit-block-sleep|suspend|suspend-multiple-sessions)$")
	check(file, Service{}, "(inhibit-block-sleep)$")
	if err := removeRule(file); err != nil || os.Remove(file) == nil {
		t.Errorf("the rule stays: %v", err)
	}
	if err := os.WriteFile(file, []byte("a person's rule"), 0o644); err != nil {
		t.Fatal(err)
	}
	check(file, all, "a person's rule")
	if err := removeRule(file); err != nil {
		t.Error(err)
	}
	check(file, Service{}, "a person's rule")
}

func TestLaunchdNeitherThrottlesTheServiceNorChangesTheMachinesLimits(t *testing.T) {
	who := InstallingUser{Name: "al", Home: "/Users/al"}
	for _, s := range []Service{forSystem("darwin", who.Home), connectOn("darwin", who.Home)} {
		text := plist(s, who)
		if !strings.Contains(text, "<key>ProcessType</key><string>Interactive</string>") {
			t.Errorf("launchd throttles %s", s.name())
		}
		if strings.Contains(text, "ResourceLimits") {
			t.Errorf("%s sets a resource limit, which may apply to the whole machine", s.name())
		}
	}
}
