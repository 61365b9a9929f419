package slotfolder

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
)

// ErrNeedsRoot says that the machine's place is the only one that would work.
var ErrNeedsRoot = errors.New("only root can do this")

// Choice is the place that suits the engines of one user.
type Choice struct {
	Place
	Engine Engine
	// Notes say what may still keep the KV cache from being saved, and what to do.
	Notes []string
}

// Choose returns the first of the places that the node and the engines can share. There must be at least one engine.
// An error says what to do. Choose changes nothing.
func Choose(ctx context.Context, places []Place, node Account, engines []Engine) (Choice, error) {
	engines = slices.DeleteFunc(slices.Clone(engines), func(e Engine) bool { return e.contained })
	if len(engines) == 0 {
		return Choice{}, errors.New("the engine runs in a container or a snap, and cannot see this machine's folders: " +
			"install Ollama on the machine itself")
	}
	err := errors.New("llama.cpp has no configuration folder here: set the environment variable PROGRAMDATA")
	for _, p := range places {
		readers := slices.DeleteFunc(slices.Clone(engines), func(e Engine) bool { return !p.suits(node, e) })
		if len(readers) == 0 {
			continue
		}
		if err := checkUsers(runtime.GOOS, node, readers); err != nil {
			return Choice{}, err
		}
		if err := checkEngines(readers, places); err != nil {
			return Choice{}, err
		}
		if p.NeedsRoot && os.Geteuid() != 0 {
			return Choice{}, ErrNeedsRoot
		}
		if err = p.Check(); err == nil {
			return Choice{Place: p, Engine: readers[0], Notes: notes(ctx, p, node, readers[0])}, nil
		}
		if errors.Is(err, ErrTaken) {
			err = fmt.Errorf("%w, so it was left unchanged: %s", err, p.moveAdvice(readers[0]))
		}
	}
	return Choice{}, err
}

// suits reports whether an engine reads the place's setting, and can share the folder with the node.
func (p Place) suits(node Account, e Engine) bool {
	if p.NeedsRoot || runtime.GOOS == "windows" {
		return true
	}
	return node.UID == os.Geteuid() && e.User.UID == node.UID && e.config() == p.Setting
}

// moveAdvice says how a user frees the path of the machine's config.ini.
func (p Place) moveAdvice(e Engine) string {
	if own := e.config(); own != "" && own != p.Setting {
		return fmt.Sprintf("move its lines to %s, which %s reads too, and remove it", own, e.Program)
	}
	return "pass its settings to the engine as environment variables, such as LLAMA_ARG_THREADS, and remove it"
}

// config returns the path of the engine's own config.ini, or "" if it is not known.
func (e Engine) config() string {
	if lookup(e.environ, "HOME") == "" && lookup(e.environ, homeVariable()) == "" {
		return ""
	}
	return configIn(configHome(e.environ))
}

// checkUsers returns an error unless the engines have one user, whose programs the node can see.
func checkUsers(system string, node Account, engines []Engine) error {
	e := engines[0]
	if i := slices.IndexFunc(engines, func(other Engine) bool { return other.User != e.User }); i >= 0 {
		return fmt.Errorf("engines run as %s and as %s: pass --user with the user of the engine that OllamaMax uses",
			e.User.Name, engines[i].User.Name)
	}
	// The node needs the command line of a llama-server: it has the port, and says whether a saved cache fits.
	if system != "linux" && !strings.EqualFold(e.User.Name, node.Name) {
		return fmt.Errorf("%s runs as %s, and this system hides its command lines from %s, so OllamaMax cannot save its KV cache: "+
			"run `ollamamax serve` as %[2]s instead of the service, or let OllamaMax start the engine with --engine-command",
			e.Program, e.User.Name, node.Name)
	}
	return nil
}

// checkEngines returns an error if a user has given one of the engines a folder already.
func checkEngines(engines []Engine, places []Place) error {
	const advice = "set prompt_cache.folder to that folder in OllamaMax's configuration file instead of running this command. " +
		"Or remove that setting, and run this command again"
	for _, e := range engines {
		isFlag := func(arg string) bool { return strings.ReplaceAll(arg, "_", "-") == "--"+setting }
		if slices.ContainsFunc(e.args, isFlag) || lookup(e.environ, variable) != "" {
			return fmt.Errorf("%s was started with --%s or %s: %s", e.Program, setting, variable, advice)
		}
		for _, file := range []string{systemConfig(os.Environ()), e.config()} {
			if _, err := usersConfig(file); errors.Is(err, errNamed) {
				return fmt.Errorf("%w: %s", err, advice)
			} else if err != nil {
				return err
			}
		}
		text, _ := readConfig(e.config()) // usersConfig has read it
		known := slices.ContainsFunc(places, func(p Place) bool { return p.hasSetting(e.config()) })
		if ourLines.Match(text) && !known {
			return fmt.Errorf("%s has enabled the persistent KV cache for another node: run `ollamamax cache off` as that user first",
				e.User.Name)
		}
	}
	return nil
}

func notes(ctx context.Context, p Place, node Account, e Engine) (notes []string) {
	if p.NeedsRoot && e.readOnly {
		notes = append(notes, fmt.Sprintf("The sandbox of %s prevents it from writing there. "+
			"Add ReadWritePaths=-%s to its service, and restart it.", e.Program, p.Folder))
	}
	if node.UID != e.User.UID && cannotSeeOtherUsers(ctx, node) {
		notes = append(notes, fmt.Sprintf("This machine hides other users' processes (hidepid or ProtectProc). "+
			"Nothing is saved until %s can see those of %s: add it to the group in the gid= mount option of /proc, "+
			"or remove ProtectProc from its service.", node.Name, e.User.Name))
	}
	return notes
}
