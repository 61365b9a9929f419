package slotfolder

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

const (
	configName = "config.ini"
	// setting and variable are the two names by which llama.cpp takes the folder.
	setting  = "slot-save-path"
	variable = "LLAMA_ARG_SLOT_SAVE_PATH"
	// head stands before our setting in a config.ini.
	head = "# OllamaMax wrote this line and the next one."
	// maxConfig is the size of the largest config.ini that is read.
	maxConfig = 1 << 20
)

var errNamed = errors.New("already sets " + setting)

// namesFolder matches a config.ini that has the setting.
var namesFolder = regexp.MustCompile(`(^|[\r\n])[ \t]*(` + setting + `|` + variable + `)[ \t]*=`)

// ourLines matches what configFor returns, also after an editor has changed the ends of the lines.
var ourLines = regexp.MustCompile(regexp.QuoteMeta(head) + `\r?\n` + setting + ` = ([^\r\n]*)\r?\n?`)

// configFor returns a config.ini that names a folder. The setting stands before any section, so a user's sections
// can follow it: llama.cpp keeps only the last of two sections with one name.
func configFor(folder string) []byte { return []byte(head + "\n" + setting + " = " + folder + "\n") }

// checkPath returns an error if a config.ini cannot name a folder. The format has no quotes.
func checkPath(system, folder string) error {
	breaks := func(r rune) bool {
		// On Windows, llama.cpp reads the path in the machine's code page.
		return r == '#' || r == ';' || r == utf8.RuneError || unicode.IsControl(r) || (system == "windows" && r > unicode.MaxASCII)
	}
	if at := strings.IndexFunc(folder, breaks); at >= 0 {
		r, _ := utf8.DecodeRuneInString(folder[at:])
		return fmt.Errorf("llama.cpp cannot use the folder %q, because its path contains the character %q", folder, r)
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

// systemConfig returns the path of the config.ini for all users. A user's own file overrides its settings.
func systemConfig(environ []string) string {
	if runtime.GOOS == "windows" {
		return configIn(lookup(environ, "PROGRAMDATA"))
	}
	return configIn("/etc")
}

// usersConfig returns the lines of a config.ini that a user wrote. It returns an error if they name a folder.
func usersConfig(path string) ([]byte, error) {
	text, err := readConfig(path)
	if err != nil {
		return nil, fmt.Errorf("read llama.cpp's config.ini: %w", err)
	}
	if text = ourLines.ReplaceAll(text, nil); namesFolder.Match(text) {
		return nil, fmt.Errorf("%s %w", path, errNamed)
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
