package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
)

// On Debian 13, the home folder of Ollama's account is private, and so hides the models. The service is a member of Ollama's group, so it
// needs only the right to enter that folder: the models in it are readable for everybody, and Ollama's private key is not.

// openedRecord returns the path of a file that exists while the installer has let Ollama's group enter its home folder.
func openedRecord(s service.Service) string {
	return filepath.Join(filepath.Dir(s.Config), "opened-ollama-home")
}

// offerModelFolder reports whether the user wants the service to read the models in Ollama's private home folder. It changes nothing.
func (h Host) offerModelFolder(ctx context.Context, ask User, cfg config.Config) bool {
	home := h.Ollama.Home()
	// An Ollama with a strict umask makes each new file private, so no change of a folder would help.
	restIsOpen := groupEnters(filepath.Join(home, ".ollama")) && groupEnters(filepath.Join(home, ".ollama", "models"))
	onlyHomeIsClosed := home != "" && !groupEnters(home) && restIsOpen

	explanation := "OllamaMax can check your models for corruption if it may read their files.\n" +
		"For that, the group ollama gets permission to enter " + home + ".\n" +
		"No file becomes writable, and uninstalling OllamaMax undoes it."
	return onlyHomeIsClosed && UsesOllamaAt(cfg, netx.UsualOllama) && ask.Agrees(ctx, explanation, "Let OllamaMax read Ollama's models?")
}

func groupEnters(folder string) bool {
	info, err := os.Stat(folder)
	return err == nil && info.Mode()&groupMayEnter != 0
}

// openModelFolder does what offerModelFolder has offered. The record comes first, so that uninstall finds every change.
func (h Host) openModelFolder(s service.Service) error {
	err := h.Disk.Write(openedRecord(s), nil)
	if err == nil {
		err = h.setModeBits(h.Ollama.Home(), groupMayEnter, groupMayEnter)
	}
	if err != nil {
		return fmt.Errorf("let the service read Ollama's models: %w", err)
	}
	return nil
}

// closeModelFolder undoes openModelFolder. Ollama and its folder may be gone by now.
func (h Host) closeModelFolder(s service.Service) error {
	if !exists(openedRecord(s)) {
		return nil
	}
	if err := h.setModeBits(h.Ollama.Home(), groupMayEnter, 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return h.Disk.RemoveAll(openedRecord(s))
}
