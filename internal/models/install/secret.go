package install

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

func (i *Installer) incoming(host, model string) manifest.Name {
	return manifest.Incoming(host, model).WithSecret(i.deps.Secret)
}

// hide returns a text without the registry's secret. The engine quotes temporary names and URLs, and clients see what it says.
func (i *Installer) hide(text string) string {
	return strings.ReplaceAll(text, manifest.SecretNamespace(i.deps.Secret), manifest.TemporaryNamespace)
}

// shown returns a name for errors and the log.
func (i *Installer) shown(name manifest.Name) string { return i.hide(name.String()) }
