package main

import (
	"bytes"
	"cmp"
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
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/service"
)

// flagSettings returns the settings that flags of install can change, by their paths.
func flagSettings(c config.Config) map[string]string {
	return map[string]string{
		"api.listen": c.API.Listen, "engine.kind": string(c.Engine.Kind), "engine.url": c.Engine.URL, "engine.command": c.Engine.Command,
	}
}

// desiredSettings returns the settings that the given flags change, by their paths. A new engine replaces the old one.
func desiredSettings(flags config.Config) (map[string]string, error) {
	flags.Tidy()
	if err := oneEngine(flags); err != nil {
		return nil, err
	}
	if command := flags.Engine.Command; command != "" { // the service has another PATH and another current folder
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
	if e := flags.Engine; e.URL != "" || e.Command != "" || e.Kind == "none" {
		desired["engine.url"], desired["engine.command"] = e.URL, e.Command
	}
	return desired, nil
}

// serviceSettings returns the text of the service's configuration file with the desired settings. All other lines stay.
func serviceSettings(s service.Service, desired map[string]string) ([]byte, config.Config, error) {
	text, err := os.ReadFile(s.Config)
	if errors.Is(err, fs.ErrNotExist) {
		text = firstSettings(s)
	} else if err != nil {
		return nil, config.Config{}, fmt.Errorf("read settings: %w", err)
	}
	cfg, err := config.Parse(s.Config, text)
	for _, path := range slices.Sorted(maps.Keys(desired)) {
		if err == nil && flagSettings(cfg)[path] == desired[path] {
			continue
		}
		text = setSetting(input.Text(text), path, desired[path])
		before := err // the new line may fix an error in the file
		if cfg, err = config.Parse(s.Config, text); err != nil || flagSettings(cfg)[path] != desired[path] {
			const cannot = "%s sets %s in a way that this command cannot change: edit the file yourself, and then run `%s`"
			return nil, cfg, cmp.Or(before, fmt.Errorf(cannot, s.Config, path, s.Restart))
		}
	}
	if err == nil {
		err = cfg.Validate()
	}
	if err == nil && desired["engine.url"] != "" {
		err = cfg.Engine.CheckNotAt("127.0.0.1:" + port(cfg))
	}
	return text, cfg, err
}

// setSetting writes a setting such as api.listen into a file whose sections are blocks, indented by two spaces. In other files the
// result may be wrong, so the caller must check it.
func setSetting(text []byte, path, value string) []byte {
	section, name, _ := strings.Cut(path, ".")
	line := "  " + name + ": " + strconv.Quote(value)
	head := `(?m)^` + section + `:[ \t]*(?:#.*)?\r?\n`
	if at := regexp.MustCompile(head + `(?:[ \t#].*\n|\r?\n)*?(  ` + name + `:[^\r\n]*)`).FindSubmatchIndex(text); at != nil {
		return slices.Concat(text[:at[2]], []byte(line), text[at[3]:])
	}
	if at := regexp.MustCompile(head).FindIndex(text); at != nil {
		return slices.Concat(text[:at[1]], []byte(line+"\n"), text[at[1]:])
	}
	return slices.Concat(bytes.TrimSuffix(text, []byte("\n")), []byte("\n"+section+":\n"+line+"\n"))
}

// isFirstSettings reports whether a file is still as install first wrote it, apart from the listen address.
func isFirstSettings(s service.Service, text []byte) bool {
	return bytes.Equal(setSetting(text, "api.listen", ""), setSetting(firstSettings(s), "api.listen", ""))
}

func firstSettings(s service.Service) []byte {
	return []byte(`# Settings of OllamaMax. "ollamamax config example" lists them all.
# Most changes take effect at once. "ollamamax config reload" says which need a restart: ` + s.Restart + `
api:
  listen: "127.0.0.1:11435"
`)
}

// writeSettings replaces the configuration file if its text has changed. Service.Install then lets the service read it.
func writeSettings(file string, text []byte) error {
	if now, err := os.ReadFile(file); err == nil && bytes.Equal(now, text) {
		return nil
	}
	if target, err := filepath.EvalSymlinks(file); err == nil { // keep a symbolic link
		file = target
	}
	dir := filepath.Dir(file)
	_, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(dir, 0o755); err == nil {
			err = os.Chmod(dir, 0o755) // whatever the umask is
		}
	}
	if err == nil {
		err = atomicfile.Write(file, text)
	}
	if err == nil {
		err = os.Chmod(file, 0o640)
	}
	if err != nil {
		return fmt.Errorf("write settings: %w", err)
	}
	return nil
}
