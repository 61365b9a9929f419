package input

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestTextIsTheSameInEveryEncoding(t *testing.T) {
	for _, data := range []string{
		"a\nä", "\ufeffa\r\nä", "a\rä", "a\n\ufeffä",
		"\xff\xfea\x00\r\x00\n\x00\xe4\x00", "\xfe\xff\x00a\x00\n\x00\xe4",
	} {
		if got := string(Text([]byte(data))); got != "a\nä" {
			t.Errorf("%q is %q", data, got)
		}
	}
}

func TestAFileInUTF16WithoutAMarkIsRefusedWithItsCause(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, data := range []string{"a\x00\n\x00\xe4\x00", "\x00a\x00\n\x00\xe4"} {
		if err := os.WriteFile(path, []byte(data), 0o600); err != nil {
			t.Fatal(err)
		}
		text, err := ReadFile(path, 100)
		if err == nil || !strings.Contains(err.Error(), "UTF-16 without a byte order mark") || !strings.Contains(err.Error(), path) {
			t.Errorf("%q: got %q and %v, want an error that names the file and its encoding", data, text, err)
		}
	}
}

func TestAListHasCommasOrSpaces(t *testing.T) {
	for _, text := range []string{"a*,b[1,2]", " a*, b[1,2], ", "a* b[1,2]", "a*;b[1,2]"} {
		if got := List(text); !slices.Equal(got, []string{"a*", "b[1,2]"}) {
			t.Errorf("%q is %q", text, got)
		}
	}
}

func TestAPathMayBeginWithTheHomeFolder(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	t.Chdir(t.TempDir())
	if err := errors.Join(os.MkdirAll("~/stored", 0o700), os.Mkdir(filepath.Join(home, "stored"), 0o700)); err != nil {
		t.Fatal(err)
	}
	inHome := filepath.Join(home, "a", "b")
	for path, want := range map[string]string{
		"~/a/b": inHome, `~\a\b`: inHome, "$HOME/a/b": inHome, `%USERPROFILE%\a\b`: inHome,
		"": "", "a/~/b": "a/~/b", "~no such user/a": "~no such user/a",
		"~/stored": "~/stored", // an earlier release made this folder
	} {
		if got := Path(path); got != want {
			t.Errorf("%q is %q, want %q", path, got, want)
		}
	}
}
