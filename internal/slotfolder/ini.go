package slotfolder

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/bounded"
)

const (
	configName = "config.ini"
	// setting and variable are the two names by which llama.cpp takes the folder.
	setting  = "slot-save-path"
	variable = "LLAMA_ARG_SLOT_SAVE_PATH"
	// head begins each config.ini of ours.
	head = "# Made by OllamaMax, which replaces this file.\n"
	// maxConfig is the size of the largest config.ini that is read.
	maxConfig = 1 << 20
)

// namesFolder matches a config.ini that has the setting.
var namesFolder = regexp.MustCompile(`(^|[\r\n])[ \t]*(` + setting + `|` + variable + `)[ \t]*=`)

// configFor returns a config.ini that names a folder. The setting stands before any section, so a person's sections
// can follow it: llama.cpp keeps only the last of two sections with one name.
func configFor(folder string) []byte { return []byte(head + setting + " = " + folder + "\n") }

// checkPath returns an error if a config.ini cannot name a folder. The format has no quotes.
func checkPath(system, folder string) error {
	breaks := func(r rune) bool {
		// On Windows, llama.cpp reads the path in the machine's code page.
		return r == '#' || r == ';' || r == utf8.RuneError || unicode.IsControl(r) || system == "windows" && r > unicode.MaxASCII
	}
	if at := strings.IndexFunc(folder, breaks); at >= 0 {
		r, _ := utf8.DecodeRuneInString(folder[at:])
		return fmt.Errorf("llama.cpp cannot use the folder %q, because its path has the character %q", folder, r)
	}
	if !filepath.IsAbs(folder) {
		return fmt.Errorf("llama.cpp cannot use the folder %q, because its path is relative", folder)
	}
	return nil
}

// configIn returns the path of llama.cpp's config.ini in a folder of settings, or "" for no folder.
func configIn(home string) string {
	if home == "" {
		return ""
	}
	return filepath.Join(home, "llama.cpp", configName)
}

// systemConfig returns the path of the config.ini for all users. A person's own file overrides its settings.
func systemConfig(environ []string) string {
	if runtime.GOOS == "windows" {
		return configIn(lookup(environ, "PROGRAMDATA"))
	}
	return configIn("/etc")
}

// personsConfig returns the text of a config.ini that a person wrote, or nil if llama.cpp finds none there or ours.
// It returns an error if the file names a folder.
func personsConfig(path string) ([]byte, error) {
	text, err := readConfig(path)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the settings of llama.cpp: %w", err)
	case bytes.HasPrefix(text, []byte(head)):
		return nil, nil
	case namesFolder.Match(text):
		return nil, fmt.Errorf("%s has a %s already", path, setting)
	}
	return text, nil
}

// readConfig returns nil for a file that this user cannot find. llama.cpp ignores such a file too.
func readConfig(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, nil
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a file", path)
	}
	return bounded.ReadFile(path, maxConfig)
}
