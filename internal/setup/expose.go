package setup

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/service"
)

// offerExposure asks whether other devices should connect, and if so adds api.listen to the desired settings. It does not ask if --listen
// or a configuration file has decided already. Nor does a double click, because the user can as well do it later.
func (j *job) offerExposure(ctx context.Context, ask User, s service.Service, desired map[string]string) error {
	_, err := os.Stat(s.Config)
	hasConfigFile := !errors.Is(err, fs.ErrNotExist)
	if desired["api.listen"] != "" || hasConfigFile {
		return nil
	}

	const explanation = "Other devices, such as a phone or a laptop, can connect " +
		"only if this node is exposed on the network, at port 11435.\n" +
		"Every client of that port then needs an API key, even on this machine."
	if j.request.Screen != Window && ask.Agrees(ctx, explanation, "Let other devices connect?") {
		desired["api.listen"] = ":" + defaultAPIPort
	}
	if ctx.Err() != nil {
		return errors.New("interrupted: nothing was installed")
	}
	return nil
}

// NeedsKeys reports whether a node with these settings refuses the programs of its own machine without an API key.
func NeedsKeys(cfg config.Config) bool {
	mode := cfg.Access.Mode
	return mode == config.AccessRequired || (mode == config.AccessAuto && !cfg.LoopbackOnly())
}
