package firewall

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/process"
)

// ErrRefused says that the user has not given an administrator's consent.
var ErrRefused = errors.New("no administrator has agreed")

// applyTimeout limits all commands of one change.
const applyTimeout = 2 * time.Minute

// Apply makes the change. It fails if NeedsConsent.
func (c Change) Apply(ctx context.Context) error {
	netsh, err := netshPath()
	if err != nil {
		return fmt.Errorf("find netsh: %w", err)
	}
	state, err := Read(c.Program)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()

	for _, args := range c.commands(state) {
		text, err := bounded.CombinedOutput(process.Background(exec.CommandContext(ctx, netsh, args...)))
		if err != nil {
			return fmt.Errorf("netsh %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(text)))
		}
	}
	return nil
}
