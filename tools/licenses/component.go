package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	licenceName   = regexp.MustCompile(`^(?i:(un)?licen[sc]e|copying)(-[\w.-]+|\.md|\.txt)?$|\.LICENSE$`)
	noticeName    = regexp.MustCompile(`^(NOTICE|PATENTS|COPYRIGHT)(\.md|\.txt)?$`)
	licenceFolder = regexp.MustCompile(`^(THIRD_PARTY_)?LICENSES$`)
	webLibrary    = regexp.MustCompile(`^files/lib/[^/]+`)
)

// component is a Go module, Go itself, or a library of the web UI.
type component struct {
	root     string
	folders  map[string]bool // the folders in use and their parents, relative to root
	download string          // a command that fetches the source code
}

// components are indexed by name.
type components map[string]*component

// listedPackage is a package as `go list` prints it.
type listedPackage struct {
	ImportPath, Dir string
	EmbedFiles      []string
	Module          *struct {
		Path, Version, Dir string
		Main               bool
	}
}

func findComponents(checkout, goos, goarch string) (components, error) {
	runGo := func(args ...string) ([]byte, error) {
		cmd := exec.Command("go", args...)
		cmd.Dir, cmd.Stderr = checkout, os.Stderr
		cmd.Env = append(cmd.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0")
		return cmd.Output()
	}
	list, err := runGo("list", "-deps", "-json=ImportPath,Dir,EmbedFiles,Module", "./cmd/ollamamax")
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	found := components{}
	for decoder := json.NewDecoder(bytes.NewReader(list)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("read the output of go list: %w", err)
		}
		found.addPackage(p)
	}
	env, err := runGo("env", "GOVERSION", "GOROOT")
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	version, root, _ := strings.Cut(strings.TrimSpace(string(env)), "\n")
	found.addGo(version, root)
	return found, nil
}

func (all components) addPackage(p listedPackage) {
	switch {
	case p.Module == nil: // the standard library
	case p.Module.Main:
		for _, file := range p.EmbedFiles {
			if folder := webLibrary.FindString(file); folder != "" {
				all.add(path.Base(folder)+" (web UI)", filepath.Join(p.Dir, folder))
			}
		}
	default:
		name := p.Module.Path + "@" + p.Module.Version
		c := all.add(name, p.Module.Dir)
		c.download = "go mod download -json " + name
		inside := path.Join(".", strings.TrimPrefix(p.ImportPath, p.Module.Path))
		for folder := inside; folder != "."; folder = path.Dir(folder) {
			c.folders[folder] = true
		}
	}
}

// addGo adds the runtime and the standard library. Some distributions move Go's LICENSE and PATENTS out of GOROOT. They are then taken
// from golang.org/x/sys, which has the same two files.
func (all components) addGo(version, root string) {
	if _, err := os.Stat(filepath.Join(root, "LICENSE")); err != nil {
		for name, c := range all {
			if strings.HasPrefix(name, "golang.org/x/sys@") {
				root = c.root
			}
		}
	}
	all.add("Go runtime and standard library, "+version, root)
}

func (all components) add(name, root string) *component {
	if all[name] == nil {
		all[name] = &component{root: root, folders: map[string]bool{".": true}}
	}
	return all[name]
}

// licenceFiles returns the licences and notices of the folders in use, sorted and relative to the root.
func (c *component) licenceFiles() (files []string, err error) {
	err = fs.WalkDir(os.DirFS(c.root), ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			if !c.folders[file] && !licenceFolder.MatchString(file) {
				return fs.SkipDir
			}
		case isLicence(file) || noticeName.MatchString(entry.Name()):
			files = append(files, file)
		}
		return nil
	})
	if err == nil && !slices.ContainsFunc(files, isLicence) {
		return nil, fmt.Errorf("no licence file in %s: remove the dependency, or add the file's name to tools/licenses", c.root)
	}
	return files, err
}

func isLicence(file string) bool {
	return licenceName.MatchString(path.Base(file)) || licenceFolder.MatchString(path.Dir(file))
}
