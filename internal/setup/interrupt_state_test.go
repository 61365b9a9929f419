//go:build unix

package setup

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/service"
)

// stock is what a fakePC has before a command.
type stock struct {
	node         string // the name in its files, or "" if there is none
	isServed     bool   // the node is that of `ollamamax serve`
	models       int
	hasOwnEngine bool
	portUser     program
}

func (pc *fakePC) takeStock() stock {
	s := pc.host().Services.Node()
	found := stock{
		node:         textOf(filepath.Join(s.Data, member.IdentityFile)),
		models:       countModels(pc.files()),
		hasOwnEngine: strings.Contains(textOf(s.Config), ownEngine),
		portUser:     pc.portLeadsTo(),
	}
	if !pc.host().Services.Installed(s) && pc.nodesMade > 0 {
		found.node = "node 1"
		found.isServed = true
	}
	return found
}

func countModels(files map[string]file) (n int) {
	for _, f := range files {
		if f.text == "weights" {
			n++
		}
	}
	return n
}

// faultsAfter says how the PC differs from what a command has asked for. wasUninstalled says that an earlier one may have deleted the node.
func (pc *fakePC) faultsAfter(c command, before stock, wasUninstalled bool) []string {
	faults := slices.Clone(pc.harms)
	want := func(holds bool, format string, args ...any) {
		if !holds {
			faults = append(faults, fmt.Sprintf(format, args...))
		}
	}

	// An Ollama that the user has moved stays away from its port unless a command has touched that.
	portUser := cmp.Or(c.portUser, before.portUser)
	isUntouched := before.portUser == nobody && pc.ollama == movedByHand && c.kind == ""
	want(pc.portLeadsTo() == portUser || isUntouched, "got %s on port 11434, want %s", pc.portLeadsTo(), portUser)
	want(pc.isOllamasHomeOpen() || !c.agreesTo("read Ollama's models") || pc.ollama != asUnit, "got a service that cannot read the models")
	want(pc.stage != service.AppMoving, "got an unfinished move of the app")
	files := pc.files()
	want(countModels(files) == before.models, "got %d models, want %d", countModels(files), before.models)
	_, isChanging := service.UnfinishedChange(pc.home())
	want(!isChanging, "got an unfinished change of the kind")

	for _, s := range pc.services() {
		if s.name != c.kind {
			isGone := !s.isInstalled && !s.isWanted && !s.hasAccount && !exists(s.Program) && (!s.hasRules || pc.hasRefused)
			want(isGone, "got %v, want nothing of it", s)
			continue
		}

		want(s.isInstalled && s.startsAtBoot && s.isRunning(), "got %v, want it running and starting at boot", s)
		if s == pc.client {
			continue
		}
		name := textOf(filepath.Join(s.Data, member.IdentityFile))
		want(name == before.node || before.node == "" || wasUninstalled, "got %q, want %q", name, before.node)
		for _, file := range nodeFiles {
			want(textOf(filepath.Join(s.Data, file)) == name, "got no %s of %s", file, name)
		}
		want(!exists(filepath.Join(s.Data, datadir.Uninstalling)), "got a node that counts as uninstalled")
		want(s.hasRules || pc.hasRefused || pc.system != "windows", "got no firewall rules")
		if before.hasOwnEngine {
			want(strings.Contains(textOf(s.Config), ownEngine), "got the settings %q, want the user's", textOf(s.Config))
			want(exists(filepath.Join(s.Data, "models", "blob")), "got a node without its models")
		}
	}

	if c.kind == "" {
		want(!pc.isOllamasHomeOpen(), "got a home folder of Ollama that is still open")
		want(!pc.hasPeer, "got a node that is still in its cluster")
		want(!pc.hasDropIn && pc.userHost == "", "got an Ollama that moves at its next start")
		want(before.isServed == member.IsMember(pc.forUser.Data), "got another node of `serve` than before")
		for path, f := range files {
			isUsers := f.text == "weights" || strings.Contains(f.text, ownEngine) || before.isServed && strings.HasPrefix(path, pc.forUser.Data)
			want(isUsers || f.mode.IsDir(), "got the leftover %s", path)
		}
	}
	return faults
}

func (pc *fakePC) isOllamasHomeOpen() bool {
	info, err := os.Stat(pc.path("ollama"))
	pc.must(err)
	return info.Mode().Perm() != 0o700
}
