package setup

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/service"
)

// flagSettings returns the settings that flags of install can change, by their paths.
func flagSettings(c config.Config) map[string]string {
	return map[string]string{
		"api.listen":     c.API.Listen,
		TakePortSetting:  c.API.TakePort,
		"engine.kind":    string(c.Engine.Kind),
		"engine.url":     c.Engine.URL,
		"engine.command": c.Engine.Command,
		"node.always_on": c.Node.AlwaysOn,
	}
}

// desiredSettings returns the settings that the given flags change, by their paths. A new engine replaces the old one.
func desiredSettings(flags config.Config) (map[string]string, error) {
	flags.Tidy()

	// The program needs an absolute path, because the service has another PATH and another working directory.
	if command := flags.Engine.Command; command != "" {
		path, err := exec.LookPath(command)
		if err != nil {
			return nil, fmt.Errorf("--engine-command %s: %w: use the full path of the program", command, errors.Unwrap(err))
		}
		if flags.Engine.Command, err = filepath.Abs(path); err != nil {
			return nil, fmt.Errorf("find engine: %w", err)
		}
	}

	desired := flagSettings(flags)
	maps.DeleteFunc(desired, func(_, value string) bool { return value == "" })

	// A new engine sets both values, so that an empty one clears what the file has.
	if e := flags.Engine; e.URL != "" || e.Command != "" || e.Kind == "none" {
		desired["engine.url"] = e.URL
		desired["engine.command"] = e.Command
	}
	return desired, nil
}

// serviceSettings returns the service's configuration file with the desired settings, as text and parsed. All other lines stay.
func serviceSettings(s service.Service, desired map[string]string) ([]byte, config.Config, error) {
	text, err := sharedfile.ReadFile(s.Config)
	if errors.Is(err, fs.ErrNotExist) {
		text = initialSettings(s)
	} else if err != nil {
		return nil, config.Config{}, fmt.Errorf("read settings: %w", err)
	}

	// An error in the file is not returned yet, because the first change may fix it.
	cfg, fileErr := config.Parse(s.Config, text)
	for _, path := range slices.Sorted(maps.Keys(desired)) {
		alreadySet := fileErr == nil && flagSettings(cfg)[path] == desired[path]
		if alreadySet {
			continue
		}

		text = setSetting(input.Text(text), path, desired[path])
		cfg, err = config.Parse(s.Config, text)
		editWorked := err == nil && flagSettings(cfg)[path] == desired[path]
		if !editWorked {
			if fileErr != nil {
				return nil, cfg, fileErr
			}
			const format = "%s sets %s in a way that this command cannot change: edit the file yourself, and then run `%s`"
			return nil, cfg, fmt.Errorf(format, s.Config, path, s.Restart)
		}
		fileErr = nil
	}
	if fileErr != nil {
		return text, cfg, fileErr
	}

	err = cfg.Validate()
	if err == nil && desired["engine.url"] != "" {
		err = cfg.Engine.CheckNotAt("127.0.0.1:" + APIPort(cfg))
	}
	return text, cfg, err
}

// setSetting writes a setting such as api.listen into a file whose sections are blocks, indented by two spaces. In other files the
// result may be wrong, so the caller must check it.
func setSetting(text []byte, path, value string) []byte {
	section, name, _ := strings.Cut(path, ".")
	line := "  " + name + ": " + strconv.Quote(value)
	heading := `(?m)^` + section + `:[ \t]*(?:#.*)?\r?\n`

	// If the section has the setting, replace its line. Indented lines, comments and blank lines may stand before it.
	const otherLines = `(?:[ \t#].*\n|\r?\n)*?`
	existing := regexp.MustCompile(heading + otherLines + `(  ` + name + `:[^\r\n]*)`)
	if match := existing.FindSubmatchIndex(text); match != nil {
		lineStart := match[2]
		lineEnd := match[3]
		return slices.Concat(text[:lineStart], []byte(line), text[lineEnd:])
	}

	// If only the section exists, insert the line below its heading.
	if match := regexp.MustCompile(heading).FindIndex(text); match != nil {
		headingEnd := match[1]
		return slices.Concat(text[:headingEnd], []byte(line+"\n"), text[headingEnd:])
	}

	// Otherwise, append a new section.
	return slices.Concat(bytes.TrimSuffix(text, []byte("\n")), []byte("\n"+section+":\n"+line+"\n"))
}

// isInitialSettings reports whether a file is still as install first wrote it, apart from the listen address and node.always_on.
func isInitialSettings(s service.Service, text []byte) bool {
	blanked := func(text []byte) []byte { return setSetting(setSetting(text, "api.listen", ""), "node.always_on", "") }
	return bytes.Equal(blanked(text), blanked(initialSettings(s)))
}

// initialSettings returns the configuration file of a new installation.
func initialSettings(s service.Service) []byte {
	return []byte(`# Settings of OllamaMax. "ollamamax config example" lists them all.
# Most changes take effect at once. "ollamamax config reload" says which need a restart: ` + s.Restart + `
api:
  listen: "127.0.0.1:11435"
`)
}

// withRestartCommand returns a configuration file whose first lines name the restart command of another service.
func withRestartCommand(text []byte, from, to service.Service) []byte {
	const lead = "which need a restart: "
	return bytes.Replace(text, []byte(lead+from.Restart), []byte(lead+to.Restart), 1)
}

// writeSettings replaces the configuration file if its text has changed. On Linux, the service reads it as a member of its group.
func (h Host) writeSettings(file string, text []byte) error {
	if current, err := sharedfile.ReadFile(file); err == nil && bytes.Equal(current, text) {
		// An earlier command may have ended before it could change the new file's mode.
		return h.setModeBits(file, groupMayRead, groupMayRead)
	}

	// A symbolic link is kept, and its target is replaced.
	if target, err := filepath.EvalSymlinks(file); err == nil {
		file = target
	}

	err := ensureReadableDir(filepath.Dir(file))
	if err == nil {
		err = h.Disk.Write(file, text)
	}
	if err == nil {
		err = h.Disk.Chmod(file, 0o640)
	}
	if err != nil {
		return fmt.Errorf("write settings: %w", err)
	}
	return nil
}

// ensureReadableDir creates a directory if it is missing. All users may read the new directory, whatever the umask is.
func ensureReadableDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}

const (
	groupMayRead  fs.FileMode = 0o040
	groupMayEnter fs.FileMode = 0o010
)

// setModeBits gives some bits of a file's mode these values, and keeps the others.
func (h Host) setModeBits(path string, bits, values fs.FileMode) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode()&bits == values {
		return err
	}
	return h.Disk.Chmod(path, info.Mode()&^bits|values)
}
